{{- include "ringkeeper.settle" . }}{{ $v := .Values }}{{ $d := $v.derived }}
{{- $disks := list (dict "name" "data" "path" "/bitnami/zookeeper" "claim" $v.persistence) }}
{{- with $v.dataLogDir }}{{ $disks = append $disks (dict "name" "data-log" "path" . "claim" $v.persistence.dataLogDir) }}{{ end }}
{{- $volumes := list }}{{ $claimed := list }}
{{- range $disks }}
  {{- if not $v.persistence.enabled }}{{ $volumes = append $volumes (dict "name" .name "emptyDir" dict) }}
  {{- else if .claim.existingClaim }}{{ $volumes = append $volumes (dict "name" .name "persistentVolumeClaim" (dict "claimName" .claim.existingClaim)) }}
  {{- else }}{{ $claimed = append $claimed . }}{{ end }}
{{- end }}
{{- $extra := include "ringkeeper.given" (list . (pick $v "extraVolumes")) | fromYaml }}
{{- if $d.asksCluster }}{{ include "ringkeeper.checkChanges" (list . $claimed) }}{{ end }}
apiVersion: apps/v1
kind: StatefulSet
{{ include "ringkeeper.metadata" (list . dict) }}
spec:
  replicas: {{ $v.replicaCount }}
  serviceName: {{ $d.headless }}
  podManagementPolicy: {{ $v.podManagementPolicy }}
  revisionHistoryLimit: {{ $v.revisionHistoryLimit }}
  updateStrategy: {{- toYaml $v.updateStrategy | nindent 4 }}
  selector:
    matchLabels: {{- toYaml $d.selector | nindent 6 }}
  template:
    metadata:
      {{- $checksum := dict "checksum/configuration" (list (tpl $v.configuration .) $v.auth | toJson | sha256sum | trunc 8) }}
      {{- with $d.access }}{{ $_ := set $checksum "checksum/access" .checksum }}{{ end }}
      {{- with $d.candidate }}{{ $_ := set $checksum "checksum/access-candidate" .checksum }}{{ end }}
      {{- $marks := dict "labels" $v.podLabels "annotations" (merge $checksum ($v.podAnnotations | default dict)) }}
      {{- include "ringkeeper.marks" (list . $marks) | trim | nindent 6 }}
    spec:
      {{- include "ringkeeper.pod" . | nindent 6 }}
      {{- include "ringkeeper.memberPlacement" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ $v.terminationGracePeriodSeconds }}
      containers:
        - name: zookeeper
          {{- include "ringkeeper.container" . | nindent 10 }}
          command: [ringkeeper, container{{ if $v.diagnosticMode.enabled }}, wait, --while, /members/diagnostic{{ end }}]
          env: {{- include "ringkeeper.wholeEnvironment" . | nindent 12 }}
          ports:
            {{- range $d.clientPorts }}
            - {name: {{ replace "tls" "client-tls" . }}, containerPort: {{ get $v.containerPorts . }}}
            {{- end }}
            - {name: follower, containerPort: {{ $v.containerPorts.follower }}}
            - {name: election, containerPort: {{ $v.containerPorts.election }}}
            - {name: http-admin, containerPort: {{ $v.containerPorts.adminServer }}}
            {{- if $v.metrics.enabled }}
            - {name: metrics, containerPort: {{ $v.containerPorts.metrics }}}
            {{- end }}
          {{- $sources := list }}
          {{- with $v.extraEnvVarsCM }}{{ $sources = append $sources (dict "configMapRef" (dict "name" .)) }}{{ end }}
          {{- with $v.extraEnvVarsSecret }}{{ $sources = append $sources (dict "secretRef" (dict "name" .)) }}{{ end }}
          {{- $resources := $v.resources | default (dict "requests" (dict "cpu" "100m" "memory" "128Mi")) }}
          {{- $given := dict "envFrom" $sources "lifecycle" $d.lifecycle "resources" $resources }}
          {{- range $name, $path := dict "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
            {{- $probe := set (omit (get $v $name) "enabled" "probeCommandTimeout") "httpGet" (dict "path" $path "port" "http-admin") }}
            {{- $_ := set $given $name (get $v (print "custom" (title $name)) | default (and (get $v $name).enabled $probe)) }}
          {{- end }}
          {{- if $v.diagnosticMode.enabled }}{{ $given = pick $given "envFrom" "resources" }}{{ end }}
          {{- include "ringkeeper.given" (list . $given) | trim | nindent 10 }}
          volumeMounts:
            {{- range $disks }}
            - {name: {{ .name }}, mountPath: {{ quote .path }}}
            {{- end }}
            {{- range $side, $store := $d.stores }}
            {{- $volumes = append $volumes (dict "name" (print $side "-tls") "secret" (dict "secretName" $store.secret)) }}
            - {name: {{ $side }}-tls, mountPath: /tls/{{ $side }}, readOnly: true}
            {{- end }}
            {{- with $d.sessionSecret }}
            {{- $volumes = append $volumes (dict "name" "session" "secret" (dict "secretName" .)) }}
            - {name: session, mountPath: /session, readOnly: true}
            {{- end }}
            {{- with $d.access }}
            {{- $volumes = append $volumes (dict "name" "access-rules" "secret" (dict "secretName" .secret)) }}
            - {name: access-rules, mountPath: /access-rules, readOnly: true}
            {{- end }}
            {{- with $d.candidate }}
            {{- $volumes = append $volumes (dict "name" "access-candidate" "secret" (dict "secretName" .secret)) }}
            - {name: access-candidate, mountPath: /access-candidate, readOnly: true}
            {{- end }}
            {{- if or $v.configuration $v.existingConfigmap }}
            {{- $volumes = append $volumes (dict "name" "config" "configMap" (dict "name" ($v.existingConfigmap | default $d.name))) }}
            - {name: config, mountPath: /conf, readOnly: true}
            {{- end }}
            {{- if $v.diagnosticMode.enabled }}
            {{- $volumes = append $volumes (dict "name" "members" "configMap" (dict "name" (print $d.name "-members"))) }}
            - {name: members, mountPath: /members, readOnly: true}
            {{- end }}
            {{- with $v.extraVolumeMounts }}{{ include "ringkeeper.render" (list $ .) | nindent 12 }}{{ end }}
        {{- with $v.sidecars }}{{ include "ringkeeper.render" (list $ .) | nindent 8 }}{{ end }}
      {{- $given = pick $v "initContainers" }}
      {{- $_ := set $given "volumes" (concat $volumes ($extra.extraVolumes | default list)) }}
      {{- include "ringkeeper.given" (list . $given) | trim | nindent 6 }}
  {{- with $claimed }}
  volumeClaimTemplates:
    {{- range . }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        {{- include "ringkeeper.given" (list $ (set (pick $v.persistence "labels" "annotations") "name" .name)) | fromYaml | toYaml | nindent 8 }}
      spec:
        accessModes: {{ toJson $v.persistence.accessModes }}
        resources: {requests: {storage: {{ quote .claim.size }}}}
        {{- with coalesce $v.global.storageClass $v.persistence.storageClass $v.global.defaultStorageClass }}
        storageClassName: {{ ternary "" . (eq . "-") | quote }}
        {{- end }}
        {{- with .claim.selector }}
        selector: {{- include "ringkeeper.render" (list $ .) | nindent 10 }}
        {{- end }}
    {{- end }}
  {{- end }}
