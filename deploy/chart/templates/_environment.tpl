{{/* The variables from which the image writes a member's zoo.cfg. */}}
{{- define "ringkeeper.environment" -}}
{{- $v := .Values }}{{ $d := $v.derived }}{{ $ports := $v.containerPorts -}}
{{- /* The probes need the AdminServer, and flags count beside your own zoo.cfg, too. */ -}}
{{- $session := ternary " -Dringkeeper.sessionSecretFile=/session/secret" "" (ne $d.sessionSecret "") -}}
{{- $delay := printf " -Dringkeeper.stopDelayMs=%d" $d.stopDelayMs -}}
{{- $plain := dict
  "JVMFLAGS" (printf "-Dzookeeper.admin.enableServer=true -Dzookeeper.admin.serverPort=%v%s%s %s" $ports.adminServer $session $delay ($v.jvmFlags | default "") | trim)
  "RINGKEEPER_FIRST_ID" $v.minServerId
  "ZOO_PORT_NUMBER" (ternary "none" $ports.client $v.service.disableBaseClientPort)
  "ZOO_DATA_LOG_DIR" $v.dataLogDir
  "ZOO_TICK_TIME" $v.tickTime
  "ZOO_INIT_LIMIT" $v.initLimit
  "ZOO_SYNC_LIMIT" $v.syncLimit
  "ZOO_PRE_ALLOC_SIZE" $v.preAllocSize
  "ZOO_SNAPCOUNT" $v.snapCount
  "ZOO_MAX_CLIENT_CNXNS" $v.maxClientCnxns
  "ZOO_MAX_SESSION_TIMEOUT" $v.maxSessionTimeout
  "ZOO_4LW_COMMANDS_WHITELIST" $v.fourlwCommandsWhitelist
  "ZOO_LISTEN_ALLIPS_ENABLED" $v.listenOnAllIPs
  "ZOO_AUTOPURGE_INTERVAL" $v.autopurge.purgeInterval
  "ZOO_AUTOPURGE_RETAIN_COUNT" $v.autopurge.snapRetainCount
  "ZOO_LOG_LEVEL" $v.logLevel -}}
- name: ZOO_SERVERS
{{- if $d.reconfig }}
  {{- /* A new list must not restart the pods. */}}
  valueFrom: {configMapKeyRef: {name: {{ $d.name }}-members, key: servers}}
  {{- $_ := merge $plain (dict "ZOO_RECONFIG_ENABLED" "yes" "ZOO_STANDALONE_ENABLED" "no") }}
{{- else }}
  value: {{ include "ringkeeper.servers" . | quote }}
{{- end }}
{{- if $d.hasSuper }}
{{ include "ringkeeper.fromSecret" (list "RINGKEEPER_SUPER_PASSWORD" $d.superSecret "password") }}
{{- end }}
{{- if $d.access }}
  {{- $file := "/access-rules/access.toml" }}
  {{- $_ := merge $plain (dict "RINGKEEPER_ACCESS_FILE" $file "RINGKEEPER_ACCESS_MODE" $v.access.mode) }}
  {{- if or $v.configuration $v.existingConfigmap }}
    {{- $_ = set $plain "JVMFLAGS" (printf "%s -Dringkeeper.accessFile=%s -Dringkeeper.accessMode=%s" $plain.JVMFLAGS $file $v.access.mode) }}
  {{- end }}
{{- end }}
{{- if $d.candidate }}
  {{- $file := "/access-candidate/access.toml" }}
  {{- $_ := set $plain "RINGKEEPER_ACCESS_CANDIDATE_FILE" $file }}
  {{- if or $v.configuration $v.existingConfigmap }}
    {{- $_ = set $plain "JVMFLAGS" (printf "%s -Dringkeeper.accessCandidateFile=%s" $plain.JVMFLAGS $file) }}
  {{- end }}
{{- end }}
{{- if $d.isLoneMember }}{{ $_ := set $plain "ZOO_STANDALONE_ENABLED" "no" }}{{ end }}
{{- if $v.metrics.enabled }}
  {{- $_ := merge $plain (dict "ZOO_ENABLE_PROMETHEUS_METRICS" "yes" "ZOO_PROMETHEUS_METRICS_PORT_NUMBER" $ports.metrics) }}
{{- end }}
{{- with $v.auth.client }}{{ if .enabled }}
  {{- $_ := merge $plain (dict "ZOO_ENABLE_AUTH" "yes" "ZOO_SERVER_USERS" (required "auth.client needs serverUsers." .serverUsers)) }}
  {{- if $v.service.disableBaseClientPort }}{{ $_ = set $plain "ZOO_CFG_sessionRequireClientSASLAuth" "true" }}{{ end }}
  {{- $secret := tpl .existingSecret $ | default (print $d.name "-client-auth") }}
{{ include "ringkeeper.fromSecret" (list "ZOO_SERVER_PASSWORDS" $secret "server-password") }}
  {{- with .clientUser }}{{ $_ = set $plain "ZOO_CLIENT_USER" . }}
- {name: ZOO_CLIENT_PASSWORD, valueFrom: {secretKeyRef: {name: {{ quote $secret }}, key: client-password, optional: true}}}
  {{- end }}
{{- end }}{{ end }}
{{- with $v.auth.quorum }}{{ if .enabled }}
  {{- $secret := tpl .existingSecret $ | default (print $d.name "-quorum-auth") }}
  {{- $_ := merge $plain (dict "ZOO_ENABLE_QUORUM_AUTH" "yes"
    "ZOO_QUORUM_LEARNER_USER" (required "auth.quorum needs learnerUser." .learnerUser)
    "ZOO_QUORUM_SERVER_USERS" (required "auth.quorum needs serverUsers." .serverUsers)) }}
  {{- if ne .mode "require" }}{{ $_ = set $plain "ZOO_CFG_quorum.auth.serverRequireSasl" "false" }}{{ end }}
  {{- if eq .mode "accept" }}{{ $_ = set $plain "ZOO_CFG_quorum.auth.learnerRequireSasl" "false" }}{{ end }}
{{ include "ringkeeper.fromSecret" (list "ZOO_QUORUM_LEARNER_PASSWORD" $secret "quorum-learner-password") }}
{{ include "ringkeeper.fromSecret" (list "ZOO_QUORUM_SERVER_PASSWORDS" $secret "quorum-server-password") }}
{{- end }}{{ end }}
{{- range $side, $store := $d.stores }}
  {{- $tls := get $v.tls $side }}{{ $name := printf "ZOO_TLS_%s_" (upper $side) }}
  {{- $_ := set $plain (print $name "ENABLE") "yes" }}
  {{- $_ = set $plain (ternary "ZOO_TLS_CLIENT_AUTH" "ZOO_TLS_QUORUM_CLIENT_AUTH" (eq $side "client")) $tls.auth }}
  {{- if eq $side "client" }}{{ $_ = set $plain "ZOO_TLS_PORT_NUMBER" $ports.tls }}{{ end }}
  {{- range list "Keystore" "Truststore" }}
    {{- $_ = set $plain (print $name (upper .) "_FILE") (printf "/tls/%s/%s" $side (get $store .)) }}
    {{- if $store.passwords }}
      {{- $key := and $tls.passwordsSecretName (get $tls (print "passwordsSecret" . "Key")) | default (print (lower .) "-password") }}
{{ include "ringkeeper.fromSecret" (list (print $name (upper .) "_PASSWORD") $store.passwords $key) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- with $v.tls.quorum }}{{ if .enabled }}
  {{- if ne .mode "require" }}{{ $_ := set $plain "ZOO_CFG_portUnification" "true" }}{{ end }}
  {{- if eq .mode "accept" }}{{ $_ := set $plain "ZOO_TLS_QUORUM_ENABLE" "no" }}{{ end }}
{{- end }}{{ end }}
{{- with $d.backupTls }}
  {{- /* The admin port still takes plain HTTP, for the probes and the console. */}}
  {{- $_ := merge $plain (dict "ZOO_CFG_admin.portUnification" "true" "ZOO_CFG_ringkeeper.adminUsesClientTls" (eq . "client")) }}
{{- end }}
{{- $settings := list }}
{{- range $key, $value := $v.settings }}
  {{- /* In the name of a variable an underscore would stand for a dot. */}}
  {{- if contains "_" $key }}{{ $settings = append $settings (print $key "=" (include "ringkeeper.text" $value)) }}
  {{- else }}{{ $_ := set $plain (print "ZOO_CFG_" $key) $value }}{{ end }}
{{- end }}
{{- $_ := set $plain "ZOO_CFG_EXTRA" (join " " $settings) }}
{{- range $name, $value := $plain }}{{ with include "ringkeeper.text" $value }}
- {name: {{ $name }}, value: {{ quote . }}}
{{- end }}{{ end }}
{{- end -}}

{{/* The same with extraEnvVars, each of which replaces the chart's variable of its name. */}}
{{- define "ringkeeper.wholeEnvironment" -}}
{{- $extra := (include "ringkeeper.given" (list . (pick .Values "extraEnvVars")) | fromYaml).extraEnvVars | default list -}}
{{- $replaced := include "ringkeeper.variables" $extra | fromJson }}{{ $own := list -}}
{{- range include "ringkeeper.environment" . | fromYamlArray -}}
  {{- if not (hasKey $replaced .name) }}{{ $own = append $own . }}{{ end -}}
{{- end -}}
{{- concat $own $extra | toYaml -}}
{{- end -}}

{{/* A container's `env` by name, as JSON. A value is text, or the reference to a Secret's key. */}}
{{- define "ringkeeper.variables" -}}
{{- $all := dict }}{{ range . }}{{ $_ := set $all .name ((.valueFrom).secretKeyRef | default .value) }}{{ end }}{{ toJson $all -}}
{{- end -}}

{{/* YAML's numbers are fractions to Helm, which would write a million as 1e+06. */}}
{{- define "ringkeeper.text" -}}
{{- if kindIs "string" . }}{{ . }}{{ else if not (kindIs "invalid" .) }}{{ toJson . }}{{ end -}}
{{- end -}}

{{- define "ringkeeper.servers" -}}
{{- $servers := list -}}
{{- range until (int .Values.derived.count) -}}
  {{- $servers = append $servers (printf "%s::%d" (include "ringkeeper.address" (list $ .)) (add . $.Values.minServerId)) -}}
{{- end -}}
{{- tpl .Values.zooServers . | default (join " " $servers) -}}
{{- end -}}
