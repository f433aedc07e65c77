{{- include "ringkeeper.settle" . }}{{ $v := .Values }}{{ $d := $v.derived }}
{{- if and $d.reconfig (int $v.replicaCount) }}

{{- /* Members leave before their pods go. If that is refused, the upgrade stops and the pods stay. */}}
{{- $leaving := list }}
{{- range untilStep (int $d.count) (int $d.from) 1 }}{{ $leaving = prepend $leaving (list "remove" (add . $v.minServerId | toString)) }}{{ end }}
{{- with $leaving }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
---
apiVersion: batch/v1
kind: Job
{{ include "ringkeeper.metadata" (list $ (dict "name" (print (trunc 48 $d.name) "-shrink") "component" "scaling" "annotations" $hook)) }}
{{ include "ringkeeper.job" (list $ 1 .) }}
{{- end }}

{{- /*
A new pod is not ready before it is a member, and `--wait` runs no hook before all pods are ready. So this job is no hook.
It names every member but the first, and so finishes what an earlier one has left. A job cannot be changed: each has another name.
*/}}
{{- $joining := list }}
{{- range untilStep 1 (int $d.count) 1 }}
  {{- $line := printf "server.%d=%s;%v" (add . $v.minServerId) (include "ringkeeper.address" (list $ .)) $v.containerPorts.client }}
  {{- $joining = append $joining (list "add" $line) }}
{{- end }}
{{- with $joining }}
{{- $spec := include "ringkeeper.job" (list $ 6 .) }}
{{- $name := print (trunc 48 $d.name) "-grow-" (print $.Release.Revision $spec | sha256sum | trunc 8) }}
---
apiVersion: batch/v1
kind: Job
{{ include "ringkeeper.metadata" (list $ (dict "name" $name "component" "scaling")) }}
{{ $spec }}
{{- end }}
{{- end }}
