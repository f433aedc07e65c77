{{- include "ringkeeper.settle" . }}{{ $v := .Values }}{{ $d := $v.derived }}
{{- if $v.metrics.enabled }}
apiVersion: v1
kind: Service
{{ include "ringkeeper.metadata" (list . (dict "suffix" "-metrics" "component" "metrics" "annotations" $v.metrics.service.annotations)) }}
spec:
  type: {{ $v.metrics.service.type }}
  # A member without a leader has the most to tell.
  publishNotReadyAddresses: true
  selector: {{- toYaml $d.selector | nindent 4 }}
  ports:
    - {name: http-metrics, port: {{ $v.metrics.service.port }}, targetPort: metrics}
{{- with $v.metrics.serviceMonitor }}{{ if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "ringkeeper.metadata" (list $ (dict "namespace" .namespace "component" "metrics" "labels" (merge (dict) .additionalLabels (.selector | default dict)))) }}
spec:
  {{- with .jobLabel }}
  jobLabel: {{ quote . }}
  {{- end }}
  namespaceSelector: {matchNames: [{{ quote $d.namespace }}]}
  selector:
    matchLabels: {{- merge (dict "app.kubernetes.io/component" "metrics") $d.release | toYaml | nindent 6 }}
  endpoints:
    - port: http-metrics
      {{- $given := pick . "interval" "scrapeTimeout" "honorLabels" "relabelings" "metricRelabelings" "scheme" "tlsConfig" }}
      {{- include "ringkeeper.given" (list $ $given) | indent 6 }}
{{- end }}{{ end }}
{{- with $v.metrics.prometheusRule }}{{ if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "ringkeeper.metadata" (list $ (dict "namespace" .namespace "component" "metrics" "labels" (merge (dict) .additionalLabels (.selector | default dict)))) }}
spec:
  {{- $groups := ternary ($.Files.Get "files/alerts.yaml" | fromYaml).groups (list) .builtIn }}
  {{- with .rules }}{{ $groups = append $groups (dict "name" (print $d.name "-own") "rules" .) }}{{ end }}
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}{{ end }}
{{- with $v.metrics.dashboard }}{{ if .enabled }}
---
apiVersion: v1
kind: ConfigMap
{{ include "ringkeeper.metadata" (list $ (dict "suffix" "-dashboard" "namespace" .namespace "component" "metrics" "labels" .labels)) }}
data:
  ringkeeper.json: {{ $.Files.Get "files/dashboard.json" | toJson }}
{{- end }}{{ end }}
{{- end }}
