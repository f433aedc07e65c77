{{- include "ringkeeper.settle" . }}{{ $d := .Values.derived }}
{{- /* The earlier files that pods may need stay in the manifest: Helm 3 refuses a rollback to an existing object that the manifest lacks. */}}
{{- $files := deepCopy $d.neededAccess }}
{{- range list $d.access $d.candidate }}{{ if .text }}{{ $_ := set $files .secret .text }}{{ end }}{{ end }}
{{- /* No tool may prune a file when the values change, because it cannot tell whether a pod still needs it. */}}
{{- $kept := dict "helm.sh/resource-policy" "keep" "kustomize.toolkit.fluxcd.io/prune" "disabled"
  "argocd.argoproj.io/sync-options" "Prune=false" "argocd.argoproj.io/compare-options" "IgnoreExtraneous" }}
{{- range $name, $text := $files }}
---
apiVersion: v1
kind: Secret
{{ include "ringkeeper.metadata" (list $ (dict "name" $name "component" "access" "annotations" $kept)) }}
immutable: true
data:
  access.toml: {{ b64enc $text | quote }}
{{- end }}

{{- /* Helm deletes the object that has a hook's name, and then the hook. That is the only way for it to delete a kept object without a Job. */}}
{{- $deleted := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-weight" "-2" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- range $d.unusedAccess }}
---
apiVersion: v1
kind: Secret
{{ include "ringkeeper.metadata" (list $ (dict "name" . "component" "access" "annotations" $deleted)) }}
{{- end }}
