{{- if .Values.prometheusRule.enabled -}}
{{- $settings := .Values.prometheusRule -}}
{{- /* Limit the rules to this release. Otherwise every release would also alert on all the others. */ -}}
{{- $scope := printf "namespace=%q," .Release.Namespace -}}
{{- $app := (include "redrive.topology" . | fromToml).app -}}
{{- if kindIs "string" $app -}}
{{- $scope = printf "%sapp=%q," $scope $app -}}
{{- end -}}
{{- $unknown := $settings.disabled -}}
{{- $rules := list -}}
{{- range (first (.Files.Get "files/alerts.yaml" | fromYaml).groups).rules -}}
{{- $unknown = without $unknown .alert -}}
{{- if not (has .alert $settings.disabled) -}}
{{- $expr := regexReplaceAll `(redrive_[a-z_]+)([^a-z_{]|$)` .expr "${1}{}${2}" -}}
{{- $_ := set . "expr" (regexReplaceAll `(redrive_[a-z_]+\{)` $expr (print "${1}" $scope) | replace ",}" "}") -}}
{{- $_ := set . "labels" (merge dict $settings.alertLabels .labels) -}}
{{- if $settings.runbookUrl -}}
{{- $_ := set .annotations "runbook_url" (printf "%s/%s" (trimSuffix "/" $settings.runbookUrl) .annotations.runbook_url) -}}
{{- end -}}
{{- $rules = append $rules . -}}
{{- end -}}
{{- end -}}
{{- with $unknown -}}
{{- fail (printf "prometheusRule.disabled: unknown alert `%s`; hint: files/alerts.yaml lists the alerts" (first .)) -}}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "redrive.metadata" (dict "root" . "component" "worker" "labels" $settings.labels) }}
{{ dict "spec" (dict "groups" (list (dict "name" "redrive" "rules" $rules))) | toYaml }}
{{- end }}
