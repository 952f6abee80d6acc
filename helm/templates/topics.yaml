{{- /* Before an install nothing of the release exists, and before an upgrade only what is old: the Job has all it needs as hooks of its own. */ -}}
{{- if .Values.topics.enabled -}}
{{- $name := print (include "redrive.fullname" .) "-topics" -}}
{{- $before := dict "helm.sh/hook" "pre-install,pre-upgrade,pre-rollback" "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
{{- $hook := dict "root" . "component" "topics" "name" $name "annotations" $before -}}
{{- $account := ternary $name (include "redrive.serviceAccount" .) .Values.serviceAccount.create -}}
{{- $pod := dict "root" . "account" $account "configuration" $name "resources" .Values.jobResources "secretEnv" .Values.topics.secretEnv -}}
{{- $args := concat (list "topics" "apply") (ternary (list "--dry-run") list .Values.topics.dryRun) -}}
{{ include "redrive.configuration" $hook }}
{{- if .Values.serviceAccount.create }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "redrive.metadata" (set (omit $hook "annotations") "annotations" (merge dict $before .Values.serviceAccount.annotations)) }}
automountServiceAccountToken: false
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "redrive.metadata" $hook }}
spec:
  podSelector:
    matchLabels:
      {{- include "redrive.selector" (list . "topics") | nindent 6 }}
  policyTypes: [Ingress, Egress]
  egress:
    {{- with .Values.networkPolicy.egress }}
    {{- concat .dns .kafka .oidc | toYaml | nindent 4 }}
    {{- end }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
{{ include "redrive.metadata" (set (omit $hook "annotations") "annotations" (dict "helm.sh/hook" "pre-install,pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation")) }}
spec:
  backoffLimit: {{ ternary 0 3 .Values.topics.dryRun }}
  activeDeadlineSeconds: {{ int64 .Values.topics.timeoutSeconds }}
  ttlSecondsAfterFinished: 86400
  {{- /* Bad configuration does not get better. */}}
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes:
          containerName: topics
          operator: In
          values: [2]
        {{- /* The schema of Kubernetes 1.28 wants it. */}}
        onPodConditions: []
  template:
    metadata:
      labels:
        {{- include "redrive.labels" (list . "topics" .Values.podLabels) | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Never
      {{- include "redrive.pod" $pod | nindent 6 }}
      containers:
        {{- include "redrive.container" (merge (dict "name" "topics" "args" $args) $pod) | nindent 8 }}
{{- end }}
