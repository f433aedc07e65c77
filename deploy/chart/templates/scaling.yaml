{{- include "ringkeeper.settle" . }}{{ $v := .Values }}{{ $d := $v.derived }}
{{- $ownList := or $v.zooServers $v.configuration $v.existingConfigmap }}
{{- /* The chart's account may not exist when a hook runs, as before Argo CD's first installation. */}}
{{- $pod := ternary (dict "serviceAccountName" "default") (dict) $v.serviceAccount.create }}
{{- $members := print $d.name "-members" }}
{{- if and $d.asksCluster $d.count (not (or $ownList (and $d.serves $d.reconfig))) }}
{{- /* A rollback renders no check. This hook refuses one that needs a change of members which this revision cannot make. */}}
{{- $counts := list (printf "%d-members/scaling-%v" $d.count $d.reconfig) }}
{{- if or $d.reconfig $d.isLoneMember (gt (int $d.count) 1) }}
  {{- $counts = append $counts (printf "%d-members/scaling-%v" $d.count (not $d.reconfig)) }}
  {{- if and $d.serves (not $d.reconfig) }}{{ range list -1 1 }}{{ $counts = append $counts (printf "%d-members/scaling-false" (add $d.count .)) }}{{ end }}{{ end }}
{{- end }}
{{- $variables := list (dict "name" "RUNNING_LINKS" "value" "$(count)-members/scaling-$(reconfig)") }}
{{- range list "count" "reconfig" }}
  {{- $variables = prepend $variables (dict "name" . "valueFrom" (dict "configMapKeyRef" (dict "name" $members "key" . "optional" true))) }}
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
{{- $checks := list }}{{ $before := list }}{{ $beforeRollback := list }}{{ $after := list }}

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
{{- $isHidden := and (toJson (list $v.jvmFlags $v.extraEnvVars $v.settings) | contains "digestAlg") (not (toJson $variables | contains "digestAlg")) }}
{{- $isUnknown := or $isHidden $v.extraEnvVarsCM $v.extraEnvVarsSecret $v.configuration $v.existingConfigmap }}
{{- /* One step checks one access file, so the candidate has a step of its own. */}}
{{- range $name, $file := dict "check" $d.access "check-candidate" $d.candidate }}
  {{- $rules := list }}
  {{- /* Linux limits a variable to 128 KiB. */}}
  {{- with $file.text }}{{ if lt (len .) 120000 }}
    {{- if $isUnknown }}{{ $rules = list (dict "name" "DIGEST_ALGORITHM_IS_UNKNOWN" "value" "yes") }}{{ end }}
    {{- $rules = append $rules (dict "name" "NEW_ACCESS_RULES" "value" (include "ringkeeper.accessWithoutHashes" .)) }}
  {{- end }}{{ end }}
  {{- if or $rules (eq $name "check") }}
    {{- $checks = append $checks (dict "name" $name "words" $words "env" (concat $variables $rules)) }}
  {{- end }}
{{- end }}

{{- if $d.reconfig }}
  {{- $admins := list }}
  {{- range until (int $d.count) }}{{ $admins = append $admins (printf "%s-%d.%s:%v" $d.name . $d.domain $v.containerPorts.adminServer) }}{{ end }}
  {{- $set := concat $member (list "set" (print "--verify-at=" (join "," $admins))) }}
  {{- /* Members leave before their pods go. If no pod goes, the hook asks nobody: an ensemble that is down must not block its repair. */}}
  {{- $remove := concat $set (list "--remove-only" $lines) }}
  {{- $removeIfDue := append $remove "--running-pods=$(PODS)" }}
  {{- $common := list $server (dict "name" "PODS" "valueFrom" (dict "configMapKeyRef" (dict "name" $members "key" "count" "optional" true))) }}
  {{- $oldUser := ternary (include "ringkeeper.asSuper" . | fromYamlArray) $user (eq $d.liveLogin "digest") }}
  {{- if or (gt $d.from $d.count) (not $d.asksCluster) }}
    {{- $variables := concat $common (include "ringkeeper.optionalLogin" $oldUser | fromYamlArray) }}
    {{- $before = list (dict "name" "remove" "words" (ternary $remove $removeIfDue (gt $d.from $d.count)) "env" $variables) }}
  {{- end }}
  {{- if $d.asksCluster }}
    {{- $beforeRollback = list (dict "name" "remove" "words" $removeIfDue "env" (concat $common (include "ringkeeper.optionalLogin" $user | fromYamlArray))) }}
  {{- end }}
  {{- $variables := append $login (dict "name" "LINES" "valueFrom" (dict "configMapKeyRef" (dict "name" $members "key" "lines"))) }}
  {{- $after = list (dict "name" "set" "words" (append $set "$(LINES)") "env" $variables) }}
  {{- /* A Job that is not pruned may finish with an outdated list. Its second container reads the list anew. */}}
  {{- if not $d.asksCluster }}{{ $after = prepend $after (merge (dict "name" "first") (first $after)) }}{{ end }}
{{- end }}

{{- $place := $d.oldMembers.place }}{{ $upgradePod := merge (dict) $place $pod }}
{{- $hooks := list (dict "name" "check" "steps" $checks "hook" "pre-upgrade,pre-rollback" "pod" $pod) }}
{{- if $place }}
  {{- /* Helm stores the hooks for a later rollback. By then the member's node may be gone. */}}
  {{- $hooks = list
    (dict "name" "check" "steps" $checks "hook" "pre-upgrade" "pod" $upgradePod)
    (dict "name" "check-rollback" "steps" $checks "hook" "pre-rollback" "pod" $pod) }}
{{- end }}
{{- range concat $hooks (list
  (dict "name" "shrink" "steps" $before "hook" "pre-upgrade" "pod" $upgradePod)
  (dict "name" "count" "steps" $beforeRollback "hook" "pre-rollback" "pod" $pod)) }}{{ if .steps }}
{{ include "ringkeeper.job" (list $ (merge . (dict "component" "scaling" "retries" 0 "argoHook" "PreSync"))) }}
{{- end }}{{ end }}

{{- if and $after $canLogIn }}
{{- $job := dict "component" "scaling" "retries" 6 "steps" $after }}
{{- /* A new pod is not ready before it is a member, and `--wait` runs no hook before all pods are ready. */}}
{{- if gt (int $d.count) 1 }}
{{ include "ringkeeper.job" (list $ (merge (dict "name" "grow" "argoHook" "Sync") $job)) }}
{{- end }}
{{- if not $d.asksCluster }}
{{- /* For `kubectl apply`. So short a life could stall a sync of Argo CD. */}}
{{ include "ringkeeper.job" (list $ (merge (dict "name" "members" "argoHook" "Skip" "vanishesAfter" 10) $job)) }}
{{- else if $d.scalesAsSuper }}
{{- /* Helm waits for the members only where they may change. The Secret stays with the volumes of an earlier installation. */}}
{{- $hooks := list "post-rollback" }}
{{- if ne (int $d.from) (int $d.count) }}{{ $hooks = append $hooks "post-upgrade" }}{{ end }}
{{- if lookup "v1" "Secret" $d.namespace (print $d.name (ternary "-session" "-super" (not (empty $v.scaling.existingSecret)))) }}{{ $hooks = append $hooks "post-install" }}{{ end }}
{{ include "ringkeeper.job" (list $ (merge (dict "name" "members" "hook" (join "," $hooks)) $job)) }}
{{- end }}
{{- end }}
{{- end }}
