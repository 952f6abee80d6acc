{{- include "redrive.completeValues" . -}}
{{- range $index, $entry := .Values.extraObjects }}
{{- /* A text can hold several documents. */}}
{{- range $text := regexSplit `(?m)^---(\s|$)` (tpl (ternary . (toYaml .) (kindIs "string" .)) $ | trim) -1 }}
{{- with $object := fromYaml $text }}
{{- with .Error }}
{{- fail (printf "extraObjects[%d]: invalid YAML: %s; hint: write a Kubernetes object, as a map or as YAML text" $index .) }}
{{- end }}
{{- with $.Values.commonAnnotations }}
{{- $metadata := $object.metadata | default dict }}
{{- $_ := set $metadata "annotations" (mergeOverwrite dict . ($metadata.annotations | default dict)) }}
{{- $text = toYaml $object }}
{{- end }}
---
{{ $text }}
{{- end }}
{{- end }}
{{- end }}
