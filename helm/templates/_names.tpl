{{- define "redrive.name" -}}
{{- .Values.nameOverride | default .Chart.Name -}}
{{- end -}}

{{/*
What every object is called by. A StatefulSet's name leaves 11 of a label's 63 characters to its revision, and a Service's has no dot and
begins with a letter. Two releases whose names differ only in what is cut or replaced differ in the hash.
*/}}
{{- define "redrive.fullname" -}}
{{- $name := include "redrive.name" . -}}
{{- $full := .Values.fullnameOverride | default (ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name)) -}}
{{- if regexMatch "^[a-z][-a-z0-9]{0,44}$" $full -}}
{{- $full -}}
{{- else -}}
{{- regexReplaceAll "^([0-9])" ($full | replace "." "-") "r${1}" | trunc 38 }}-{{ sha256sum $full | trunc 6 -}}
{{- end -}}
{{- end -}}

{{/* All pods of the release. These can never change: they are in the StatefulSet's selector. */}}
{{- define "redrive.releaseLabels" -}}
app.kubernetes.io/name: {{ include "redrive.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* Takes the root and a component. */}}
{{- define "redrive.selector" -}}
{{ include "redrive.releaseLabels" (first .) }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{/* Takes the root, a component and further labels. None replaces one of the selector. */}}
{{- define "redrive.labels" -}}
{{- $root := index . 0 -}}
{{- $chart := printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_" | trunc 63 | trimAll "-_." -}}
{{- $own := dict "app.kubernetes.io/version" $root.Chart.AppVersion "app.kubernetes.io/managed-by" $root.Release.Service "helm.sh/chart" $chart -}}
{{- merge (include "redrive.selector" (list $root (index . 1)) | fromYaml) (index . 2) $root.Values.commonLabels $own | toYaml -}}
{{- end -}}

{{/* Takes `root` and `component`, and perhaps `suffix` or `name`, `namespace`, `labels` and `annotations`. */}}
{{- define "redrive.metadata" -}}
metadata:
  name: {{ .name | default (print (include "redrive.fullname" .root) (.suffix | default "")) | quote }}
  namespace: {{ .namespace | default .root.Release.Namespace | quote }}
  labels:
    {{- include "redrive.labels" (list .root .component (.labels | default dict)) | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end -}}

{{- define "redrive.serviceAccount" -}}
{{- .Values.serviceAccount.name | default (ternary (include "redrive.fullname" .) "default" .Values.serviceAccount.create) -}}
{{- end -}}
