{{- range .Values.extraDeploy }}
---
{{ include "ringkeeper.render" (list $ .) }}
{{- end }}
