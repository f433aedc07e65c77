{{- include "ringkeeper.settle" . }}{{ $v := .Values }}{{ $d := $v.derived }}
{{- with $v.backup }}{{ if .schedule }}
{{- $name := print (trunc 44 $d.name) "-backups" }}{{ $own := dict "name" $name "component" "backups" }}
{{- if not .existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
{{ include "ringkeeper.metadata" (list $ (merge (dict "annotations" (dict "helm.sh/resource-policy" "keep")) $own)) }}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: {{ quote .size }}}}
  {{- with coalesce .storageClass $v.global.storageClass $v.persistence.storageClass $v.global.defaultStorageClass }}
  storageClassName: {{ ternary "" . (eq . "-") | quote }}
  {{- end }}
{{- end }}
{{- $admins := list }}
{{- range until (max 1 $d.count | int) }}{{ $admins = append $admins (printf "http://%s-%d.%s:%v" $d.name . $d.domain $v.containerPorts.adminServer) }}{{ end }}
{{- $variables := append (include "ringkeeper.asSuper" $ | fromYamlArray) (dict "name" "RINGKEEPER_ADMIN" "value" (join "," $admins)) }}
{{- $step := dict "name" "backups" "env" $variables "workingDir" "/backups" "volumeMounts" (list (dict "name" "backups" "mountPath" "/backups")) }}
{{- $_ := set $step "resources" (.resources | default (dict "requests" (dict "cpu" "10m" "memory" "32Mi"))) }}
{{- $pod := dict "volumes" (list (dict "name" "backups" "persistentVolumeClaim" (dict "claimName" (.existingClaim | default $name)))) }}
{{- $holder := merge (dict "app.kubernetes.io/component" "backups") $d.release }}
---
# Keeps the volume mounted for `kubectl exec`. Without a pod, a claim may stay pending, and `helm --wait` with it.
apiVersion: apps/v1
kind: Deployment
{{ include "ringkeeper.metadata" (list $ $own) }}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {{ toJson $holder }}}
  {{- $waits := dict "component" "backups" "steps" (list (merge (dict "words" (list "container" "wait")) $step)) }}
  template: {{- include "ringkeeper.commands" (list $ (set $waits "pod" (merge (dict "restartPolicy" "Always") $pod))) | nindent 4 }}
---
apiVersion: batch/v1
kind: CronJob
{{ include "ringkeeper.metadata" (list $ $own) }}
spec:
  schedule: {{ quote .schedule }}
  suspend: {{ not $d.serves }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      {{- $beside := list (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $holder)) }}
      {{- $_ = set $pod "affinity" (dict "podAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" $beside)) }}
      {{- $_ = set $step "words" (list "backup" "save" "/backups" "--rotate" (toString .keep)) }}
      template: {{- include "ringkeeper.commands" (list $ (dict "component" "backup" "steps" (list $step) "pod" $pod)) | nindent 8 }}
{{- end }}{{ end }}
