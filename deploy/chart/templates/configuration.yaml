{{- include "ringkeeper.settle" . }}{{ $v := .Values }}{{ $d := $v.derived }}
apiVersion: v1
kind: ConfigMap
{{ include "ringkeeper.metadata" (list . (dict "suffix" "-members")) }}
data:
  servers: {{ include "ringkeeper.servers" . | quote }}
  # The next upgrade reads these.
  count: {{ quote $d.count }}
  reconfig: {{ quote $d.reconfig }}
  {{- if gt (int $v.replicaCount) 1 }}
  links: {{ include "ringkeeper.links" (list . 0 0) }}
  {{- end }}
  {{- if $d.reconfig }}
  # A Job that is tried again must take the newest list.
  lines: {{ include "ringkeeper.lines" . | quote }}
  {{- end }}
  {{- if $v.diagnosticMode.enabled }}
  # Waiting pods serve once this key is gone. Otherwise the first replaced pod would find no quorum, and stop the rollout.
  diagnostic: "true"
  {{- end }}
{{- if and $v.configuration (not $v.existingConfigmap) }}
---
apiVersion: v1
kind: ConfigMap
{{ include "ringkeeper.metadata" (list . dict) }}
data:
  zoo.cfg: {{ tpl $v.configuration . | quote }}
{{- end }}
