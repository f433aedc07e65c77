{{- include "ringkeeper.settle" . }}{{ $v := .Values }}{{ $d := $v.derived }}
{{- if $d.serves }}
{{- $variables := include "ringkeeper.login" . | fromYamlArray }}{{ $mounts := list }}{{ $volumes := list }}{{ $flags := list }}
{{- /* Access rules may forbid every znode to all but the super user. Any other user only opens a session, which needs a quorum too. */}}
{{- /* A candidate file forbids nothing, but it would record the test's znodes as those of an application. */}}
{{- $hasRules := or $d.access $d.candidate }}
{{- $admitsSuper := and $d.hasSuper (eq $d.login "digest") (not (and $v.service.disableBaseClientPort $v.auth.client.enabled)) }}
{{- if and $hasRules $admitsSuper }}{{ $variables = include "ringkeeper.asSuper" . | fromYamlArray }}{{ end }}
{{- if $v.service.disableBaseClientPort }}
  {{- $store := $d.stores.client }}{{ $sources := list (dict "secret" (dict "name" $store.secret)) }}
  {{- $server := include "ringkeeper.variables" (include "ringkeeper.environment" . | fromYamlArray) | fromJson }}
  {{- $flags = append $flags "--any-host-name" }}
  {{- range $kind, $flag := dict "Truststore" "--trust-store" "Keystore" "--key-store" }}
    {{- $flags = append $flags (printf "%s=/tls/%s" $flag (get $store $kind)) }}
    {{- with get $server (printf "ZOO_TLS_CLIENT_%s_PASSWORD" (upper $kind)) }}
      {{- $sources = append $sources (dict "secret" (dict "name" .name "items" (list (dict "key" .key "path" $kind)))) }}
      {{- $flags = append $flags (printf "%s-password-file=/tls/%s" $flag $kind) }}
    {{- end }}
  {{- end }}
  {{- $volumes = list (dict "name" "tls" "projected" (dict "sources" $sources)) }}{{ $mounts = list (dict "name" "tls" "mountPath" "/tls") }}
{{- end }}
{{- $port := get $v.containerPorts (first $d.clientPorts) }}{{ $commands := dict }}{{ $steps := list }}
{{- range until (int $d.count) }}
  {{- $server := printf "--server=%s-%d.%s:%v" $d.name . $d.domain $port }}
  {{- if and $hasRules (not $admitsSuper) }}
    {{- $_ := set $commands (print "session-" .) (list "shell" "whoami" $server "--connect-timeout=45s") }}
  {{- else }}
    {{- $_ := set $commands (print "create-" .) (list "shell" "create" "--ephemeral" "--sequential" "/helm-test-" "--acl=world:anyone:r" $server "--connect-timeout=45s") }}
    {{- if or $d.reconfig . }}{{ $_ = set $commands "members" (list "member" "list" "--strict" $server) }}{{ end }}
  {{- end }}
{{- end }}
{{- range $name, $words := $commands }}
  {{- $steps = append $steps (dict "name" $name "words" (concat $words $flags) "env" $variables "volumeMounts" $mounts) }}
{{- end }}
{{ include "ringkeeper.job" (list . (dict "name" "test" "component" "test" "retries" 2 "atOnce" true "steps" $steps "pod" (dict "volumes" $volumes) "hook" "test")) }}
{{- end }}
