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
{{- $admins := list }}{{ $scheme := ternary "https" "http" (ne $d.backupTls "") }}
{{- range until (max 1 $d.count | int) }}{{ $admins = append $admins (printf "%s://%s-%d.%s:%v" $scheme $d.name . $d.domain $v.containerPorts.adminServer) }}{{ end }}
{{- $variables := append (include "ringkeeper.asSuper" $ | fromYamlArray) (dict "name" "RINGKEEPER_ADMIN" "value" (join "," $admins)) }}
{{- $mounts := list (dict "name" "backups" "mountPath" "/backups") }}
{{- $volumes := list (dict "name" "backups" "persistentVolumeClaim" (dict "claimName" (.existingClaim | default $name))) }}
{{- $ownCertificate := tpl (.existingTlsSecret | default "") $ }}
{{- with $side := $d.backupTls }}
  {{- /* Each path in /tls, with its Secret and key. Both stores may be one file, and Kubernetes rejects a path that is listed twice. */}}
  {{- $store := get $d.stores $side }}{{ $tls := get $v.tls $side }}{{ $files := dict }}{{ $sources := list }}
  {{- $kinds := dict "Truststore" "TRUST" }}
  {{- if $ownCertificate }}
    {{- range list "crt" "key" }}{{ $_ := set $files (print "backup-job." .) (list $ownCertificate (print "tls." .)) }}{{ end }}
    {{- $variables = append $variables (dict "name" "RINGKEEPER_KEY_STORE" "value" "/tls/backup-job.crt") }}
  {{- else if and (eq $side "client") (eq $tls.auth "need") }}
    {{- /* The pod gets the members' private key only if the port asks for a certificate. */}}
    {{- $_ := set $kinds "Keystore" "KEY" }}
    {{- if eq $store.Keystore "tls.crt" }}{{ $_ = set $files "tls.key" (list $store.secret "tls.key") }}{{ end }}
  {{- end }}
  {{- range $kind, $word := $kinds }}
    {{- $file := get $store $kind }}{{ $_ := set $files $file (list $store.secret $file) }}
    {{- $variables = append $variables (dict "name" (printf "RINGKEEPER_%s_STORE" $word) "value" (print "/tls/" $file)) }}
    {{- if $store.passwords }}
      {{- $password := print (lower $kind) "-password" }}{{ $key := and $tls.passwordsSecretName (get $tls (print "passwordsSecret" $kind "Key")) | default $password }}
      {{- $_ = set $files $password (list $store.passwords $key) }}
      {{- $variables = append $variables (dict "name" (printf "RINGKEEPER_%s_STORE_PASSWORD_FILE" $word) "value" (print "/tls/" $password)) }}
    {{- end }}
  {{- end }}
  {{- range $path, $from := $files }}
    {{- $sources = append $sources (dict "secret" (dict "name" (first $from) "items" (list (dict "key" (last $from) "path" $path)))) }}
  {{- end }}
  {{- /* Your own certificate need not name the pods: it may name only the Service, or nothing that members verify. */}}
  {{- if $tls.existingSecret }}{{ $variables = append $variables (dict "name" "RINGKEEPER_ANY_HOST_NAME" "value" "true") }}{{ end }}
  {{- $volumes = append $volumes (dict "name" "tls" "projected" (dict "sources" $sources)) }}
  {{- $mounts = append $mounts (dict "name" "tls" "mountPath" "/tls" "readOnly" true) }}
{{- end }}
{{- $step := dict "name" "backups" "env" $variables "workingDir" "/backups" "volumeMounts" $mounts }}
{{- $_ := set $step "resources" (.resources | default (dict "requests" (dict "cpu" "10m" "memory" "32Mi"))) }}
{{- $pod := dict "volumes" $volumes }}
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
