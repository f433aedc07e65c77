{{- include "ringkeeper.settle" . }}{{ $v := .Values }}{{ $d := $v.derived }}
apiVersion: v1
kind: ConfigMap
{{ include "ringkeeper.metadata" (list . (dict "suffix" "-members")) }}
data:
  servers: {{ include "ringkeeper.servers" . | quote }}
  # The next upgrade reads these.
  count: {{ quote $d.count }}
  reconfig: {{ quote $d.reconfig }}
{{- if and $v.configuration (not $v.existingConfigmap) }}
---
apiVersion: v1
kind: ConfigMap
{{ include "ringkeeper.metadata" (list . dict) }}
data:
  zoo.cfg: {{ tpl $v.configuration . | quote }}
{{- end }}
