{{- if .Values.podDisruptionBudget.enabled -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "redrive.metadata" (dict "root" . "component" "worker") }}
spec:
  maxUnavailable: {{ toJson .Values.podDisruptionBudget.maxUnavailable }}
  {{- /* While the brokers are away no pod is ready, which is no reason to hold up a node. */}}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "redrive.selector" (list . "worker") | nindent 6 }}
{{- end }}
