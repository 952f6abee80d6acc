{{- range $kind, $monitor := dict "ServiceMonitor" .Values.serviceMonitor "PodMonitor" .Values.podMonitor }}
{{- if $monitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: {{ $kind }}
{{ include "redrive.metadata" (dict "root" $ "component" "worker" "labels" $monitor.labels) }}
spec:
  selector:
    matchLabels:
      {{- include "redrive.selector" (list $ "worker") | nindent 6 }}
  {{ ternary "endpoints" "podMetricsEndpoints" (eq $kind "ServiceMonitor") }}:
    - port: http
      path: /metrics
      interval: {{ $monitor.interval }}
      {{- with $monitor.metricRelabelings }}
      metricRelabelings:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
