{{- include "ringkeeper.settle" . }}{{ $v := .Values }}{{ $d := $v.derived }}
{{- $ownList := or $v.zooServers $v.configuration $v.existingConfigmap }}
{{- /* The chart's account may not exist when a hook runs, as before Argo CD's first installation. */}}
{{- $pod := ternary (dict "serviceAccountName" "default") (dict) $v.serviceAccount.create }}
{{- if and $d.asksCluster $d.count (not (or $d.isOldImage $ownList)) }}
{{- /* A rollback renders no check. This hook refuses one that needs a change of members which this revision cannot make. */}}
{{- $counts := list (printf "%d-members" $d.count) }}{{ $keys := dict "RUNNING_LINKS" "fixedCount" }}{{ $variables := list }}
{{- if not (and $d.serves $d.scalesAsSuper) }}
  {{- $counts = list (printf "%d-members/scaling-%v" $d.count $d.reconfig) }}{{ $keys = dict "count" "count" "reconfig" "reconfig" }}
  {{- if or $d.reconfig $d.isLoneMember (gt (int $d.count) 1) }}
    {{- $counts = append $counts (printf "%d-members/scaling-%v" $d.count (not $d.reconfig)) }}
    {{- if and $d.serves (not $d.reconfig) }}{{ range list -1 1 }}{{ $counts = append $counts (printf "%d-members/scaling-false" (add $d.count .)) }}{{ end }}{{ end }}
  {{- end }}
  {{- $variables = list (dict "name" "RUNNING_LINKS" "value" "$(count)-members/scaling-$(reconfig)") }}
{{- end }}
{{- range $name, $key := $keys }}
  {{- $variables = prepend $variables (dict "name" $name "valueFrom" (dict "configMapKeyRef" (dict "name" (print $d.name "-members") "key" $key "optional" true))) }}
{{- end }}
{{- $steps := list (dict "name" "count" "words" (concat (list "container" "check") $counts) "env" $variables) }}
{{ include "ringkeeper.job" (list $ (dict "name" "count" "component" "scaling" "retries" 0 "steps" $steps "pod" $pod "hook" "pre-rollback")) }}
{{- end }}
{{- if $d.serves }}
{{- /* A name of a pod that does not exist yet would stay in the DNS cache as missing. */}}
{{- $service := printf "%s.%s.svc.%s:%v" $d.name $d.namespace $v.clusterDomain $v.service.ports.client }}
{{- $server := dict "name" "RINGKEEPER_SERVER" "value" (printf "%s-0.%s:%v,%s" $d.name $d.domain $v.containerPorts.client $service) }}
{{- $user := include "ringkeeper.login" . | fromYamlArray }}{{ $login := prepend $user $server }}{{ $canLogIn := and $user $d.login }}
{{- $member := list "member" "--timeout" (toString $v.scaling.timeoutSeconds) }}{{ $lines := include "ringkeeper.lines" . }}
{{- $members := print $d.name "-members" }}{{ $checks := list }}{{ $before := list }}{{ $after := list }}

{{- if not $d.isOldImage }}
  {{- /* The new image reads the new settings. Their Secrets may not exist yet, so what depends on logins is left out. */}}
  {{- $variables := list (dict "name" "ZOO_SERVERS" "value" (include "ringkeeper.servers" .)) }}{{ $words := list "container" "check" }}
  {{- range include "ringkeeper.wholeEnvironment" . | fromYamlArray }}
    {{- $needsMore := or $v.extraEnvVarsCM $v.extraEnvVarsSecret (regexMatch "(?i)sasl|enforce|\\$\\(" (print .name .value)) }}
    {{- if and .value (not $needsMore) (not (regexMatch "^ZOO_(SERVERS|ENABLE_.*AUTH)$|_FILE$" .name)) }}{{ $variables = append $variables . }}{{ end }}
  {{- end }}
  {{- if and (gt (int $d.count) 1) (not (or $v.configuration $v.existingConfigmap)) }}
    {{- $running := dict "configMapKeyRef" (dict "name" $members "key" "links" "optional" true) }}
    {{- $variables = append $variables (dict "name" "RUNNING_LINKS" "valueFrom" $running) }}
    {{- range $tls := list 0 -1 1 }}{{ range list 0 -1 1 }}{{ $words = append $words (include "ringkeeper.links" (list $ $tls .)) }}{{ end }}{{ end }}
  {{- end }}
  {{- $checks = list (dict "name" "check" "words" $words "env" $variables) }}
{{- end }}

{{- if and $d.reconfig $d.isOldImage }}
  {{- range untilStep (int $d.count) (int $d.from) 1 }}{{ $id := add . $v.minServerId | toString }}
    {{- $before = prepend $before (dict "name" (print "remove-" $id) "words" (concat $member (list "remove" $id)) "env" $login) }}
  {{- end }}
  {{- range $at, $line := splitList " " $lines }}
    {{- $after = append $after (dict "name" (print "add-" $at) "words" (concat $member (list "add" $line)) "env" $login) }}
  {{- end }}
{{- else if $d.reconfig }}
  {{- /* Members leave before their pods go. An ensemble that is down must not block the upgrade that mends it. */}}
  {{- $words := concat $member (list "set" "--remove-only" $lines) (ternary (list) (list "--if-serving") (gt $d.from $d.count)) }}
  {{- $oldUser := ternary (include "ringkeeper.asSuper" . | fromYamlArray) $user (eq $d.liveLogin "digest") }}{{ $variables := list $server }}
  {{- with $oldUser }}
    {{- $password := dict "name" "PASSWORD" "valueFrom" (dict "secretKeyRef" (merge (dict "optional" true) (last .).valueFrom.secretKeyRef)) }}
    {{- $variables = concat $variables (initial .) (list $password (dict "name" "RINGKEEPER_PASSWORD" "value" "$(PASSWORD)")) }}
  {{- end }}
  {{- /* Another user may lack the permission, which must not stop an upgrade that is known to remove no pod. */}}
  {{- if or $d.scalesAsSuper (gt $d.from $d.count) (and $canLogIn (not $d.from) (not $d.asksCluster)) }}
    {{- $before = list (dict "name" "remove" "words" $words "env" $variables) }}
  {{- end }}
  {{- $variables = append $login (dict "name" "LINES" "valueFrom" (dict "configMapKeyRef" (dict "name" $members "key" "lines"))) }}
  {{- $after = list (dict "name" "set" "words" (concat $member (list "set" "$(LINES)")) "env" $variables) }}
{{- end }}

{{- range $name, $steps := dict "check" $checks "shrink" $before }}{{ with $steps }}
{{- $hook := ternary "pre-upgrade" "pre-upgrade,pre-rollback" (and (eq $name "shrink") (not $d.scalesAsSuper)) }}
{{ include "ringkeeper.job" (list $ (dict "name" $name "component" "scaling" "retries" 0 "steps" . "pod" $pod "hook" $hook)) }}
{{- end }}{{ end }}
{{- with $after }}
{{- $job := dict "component" "scaling" "retries" 6 "steps" . }}
{{- /* A new pod is not ready before it is a member, and `--wait` runs no hook before all pods are ready. */}}
{{- if and $canLogIn (gt (int $d.count) 1) }}
{{ include "ringkeeper.job" (list $ (merge (dict "name" "grow") $job)) }}
{{- end }}
{{- if $d.scalesAsSuper }}
{{ include "ringkeeper.job" (list $ (merge (dict "name" "members" "hook" "post-install,post-upgrade,post-rollback") $job)) }}
{{- end }}
{{- end }}
{{- end }}
