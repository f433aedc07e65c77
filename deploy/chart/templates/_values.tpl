{{/*
Every template begins with this. It moves values from their old names to the new ones, drops what would need Bitnami's image,
and puts what follows from them into .Values.derived.
*/}}
{{- define "ringkeeper.settle" -}}
{{- if not .Values.derived -}}
  {{- $_ := set .Values "derived" dict -}}
  {{- include "ringkeeper.oldNames" .Values -}}
  {{- include "ringkeeper.newValues" .Values -}}
  {{- include "ringkeeper.ignore" .Values -}}
  {{- include "ringkeeper.names" . -}}
  {{- include "ringkeeper.membership" . -}}
  {{- include "ringkeeper.oldMembers" . -}}
  {{- include "ringkeeper.jobLogins" . -}}
  {{- include "ringkeeper.access" . -}}
  {{- include "ringkeeper.stop" .Values -}}
  {{- include "ringkeeper.stores" . -}}
  {{- include "ringkeeper.sessionSecret" . -}}
  {{- include "ringkeeper.refuse" .Values -}}
  {{- include "ringkeeper.secrets" . -}}
{{- end -}}
{{- end -}}

{{- define "ringkeeper.oldNames" -}}
{{- $security := .securityContext | default dict -}}
{{- range list
  (list .config . "configuration")
  (list .containerPort .containerPorts "client")
  (list .tlsContainerPort .containerPorts "tls")
  (list .followerContainerPort .containerPorts "follower")
  (list .electionContainerPort .containerPorts "election")
  (list .metrics.containerPort .containerPorts "metrics")
  (list .service.port .service.ports "client")
  (list .service.tlsClientPort .service.ports "tls")
  (list .service.nodePorts.clientTls .service.nodePorts "tls") -}}
  {{- if first . }}{{ $_ := set (index . 1) (last .) (first .) }}{{ end -}}
{{- end -}}
{{- $_ := mergeOverwrite .auth.client (omit .auth "client" "quorum") -}}
{{- $_ = mergeOverwrite .pdb (.podDisruptionBudget | default dict) -}}
{{- $_ = mergeOverwrite .podSecurityContext (pick $security "enabled" "fsGroup") -}}
{{- $_ = mergeOverwrite .containerSecurityContext (pick $security "enabled" "runAsUser") -}}
{{- if not (kindIs "map" .updateStrategy) -}}
  {{- $_ = set . "updateStrategy" (dict "type" (.updateStrategy | default "RollingUpdate")) -}}
{{- end -}}
{{- with .rollingUpdatePartition }}{{ $_ = set $.updateStrategy "rollingUpdate" (dict "partition" (int .)) }}{{ end -}}
{{- end -}}

{{/* With --reuse-values Helm keeps the defaults that it stored at the first installation, which may lack these. */}}
{{- define "ringkeeper.newValues" -}}
{{- $_ := merge . (dict "diagnosticMode" (dict) "backup" (dict "keep" 14 "size" "8Gi") "access" (dict "mode" "enforce")) -}}
{{- range list .tls.quorum .auth.quorum }}{{ $_ = merge . (dict "mode" "require") }}{{ end -}}
{{- /* Its grace period is too short to wait for DNS. */ -}}
{{- $grace := include "ringkeeper.text" .terminationGracePeriodSeconds -}}
{{- if or (not $grace) (and (eq $grace "30") (not (hasKey . "stopDelaySeconds"))) }}{{ $_ = set . "terminationGracePeriodSeconds" 70 }}{{ end -}}
{{- end -}}

{{- define "ringkeeper.ignore" -}}
{{- $ignored := list -}}
{{- range list "heapSize" "resourcesPreset" "command" "args" -}}
  {{- if get $ . }}{{ $ignored = append $ignored . }}{{ end -}}
{{- end -}}
{{- if (.volumePermissions).enabled }}{{ $ignored = append $ignored "volumePermissions" }}{{ end -}}
{{- range list "customLivenessProbe" "customReadinessProbe" "customStartupProbe" "lifecycleHooks" -}}
  {{- if get $ . | toJson | replace `"command":["ringkeeper"` "" | contains `"command":` -}}
    {{- $ignored = append $ignored (print . " (the image has no shell)") }}{{ $_ := unset $ . -}}
  {{- end -}}
{{- end -}}
{{- if contains "zookeeper" (base .image.repository) -}}
  {{- $ignored = append $ignored (printf "image %s (it is not ringkeeper)" .image.repository) -}}
  {{- $_ := set . "image" (set (omit .image "tag" "digest") "repository" "ringkeeper") -}}
{{- end -}}
{{- $_ := set .derived "ignored" $ignored -}}
{{- end -}}

{{- define "ringkeeper.names" -}}
{{- $v := .Values -}}
{{- $app := $v.nameOverride | default "zookeeper" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-" $app) (contains $app .Release.Name) -}}
{{- $name = $v.fullnameOverride | default $name | trunc 63 | trimSuffix "-" -}}
{{- $namespace := $v.namespaceOverride | default .Release.Namespace -}}
{{- $headless := print $name "-" ($v.service.headless.servicenameOverride | default "headless") | trunc 63 | trimSuffix "-" -}}
{{- $own := merge (dict) ($v.podLabels | default dict) ($v.commonLabels | default dict) -}}
{{- $own = include "ringkeeper.render" (list . (pick $own "app.kubernetes.io/name" "app.kubernetes.io/instance")) | fromYaml -}}
{{- $release := merge $own (dict "app.kubernetes.io/name" $app "app.kubernetes.io/instance" .Release.Name) -}}
{{- $_ := merge $v.derived (dict
  "name" $name "namespace" $namespace "headless" $headless
  "domain" (printf "%s.%s.svc.%s" $headless $namespace $v.clusterDomain)
  "release" $release
  "selector" (merge (dict "app.kubernetes.io/component" "zookeeper") $release)
  "clientPorts" (compact (list (ternary "" "client" $v.service.disableBaseClientPort) (ternary "tls" "" $v.tls.client.enabled)))
  "superSecret" (tpl $v.scaling.existingSecret . | default (print $name "-super"))) -}}
{{- end -}}

{{/* How many members there are, how many there will be, and whether reconfig leads from the one to the other. */}}
{{- define "ringkeeper.membership" -}}
{{- $v := .Values }}{{ $d := $v.derived -}}
{{- $set := lookup "apps/v1" "StatefulSet" $d.namespace $d.name -}}
{{- $known := (lookup "v1" "ConfigMap" $d.namespace (print $d.name "-members")).data | default dict -}}
{{- $running := dig "spec" "replicas" 0 $set | int -}}
{{- $from := $v.scaling.from | default $known.count | default $running | int -}}
{{- $count := int $v.replicaCount | default $from -}}
{{- $ownList := or $v.zooServers $v.configuration $v.existingConfigmap -}}
{{- $replacesApache := and $set (not $known) -}}
{{- $reconfig := and $v.scaling.enabled (not (or $ownList $replacesApache $v.service.disableBaseClientPort)) -}}
{{- if and $from (ne $from $count) (not $ownList) -}}
  {{- if $v.diagnosticMode.enabled -}}
    {{- fail (printf "In diagnosticMode the members cannot change: keep replicaCount=%d." $from) -}}
  {{- else if and $set (not $running) -}}
    {{- fail (printf "The ensemble is stopped and has %d members: set replicaCount=%d first, and change it when they run." $from $from) -}}
  {{- else if and $set (ne (toString $reconfig) (toString $known.reconfig)) -}}
    {{- fail (printf "This upgrade replaces Apache, or switches scaling on or off: keep replicaCount=%d, and change it in a later one." $from) -}}
  {{- else if and (not $reconfig) (eq $from 1) -}}
    {{- fail "Without scaling a single server is standalone, and cannot grow: switch scaling on first." -}}
  {{- else if and (not $reconfig) (gt (sub (max $from $count) (min $from $count)) 1) -}}
    {{- fail (printf "Without scaling, replicaCount may change by one at a time, from %d: the old and the new majority must overlap." $from) -}}
  {{- end -}}
{{- end -}}
{{- $live := include "ringkeeper.variables" (dig "spec" "template" "spec" "containers" (list dict) $set | first).env | fromJson -}}
{{- $admitsUnlisted := or $v.extraEnvVarsCM $v.extraEnvVarsSecret (toJson $live | regexMatch `peerAddresses|"ZOO_(TLS_QUORUM_ENABLE|ENABLE_QUORUM_AUTH)":"yes"`) -}}
{{- if and $running (gt $count $from) (not (or $reconfig $ownList $admitsUnlisted)) -}}
  {{- fail (printf "Without scaling, the members would refuse a new pod: keep replicaCount=%d, and first name the pods' network in the setting ringkeeper.peerAddresses." $from) -}}
{{- end -}}
{{- $ownConfig := or $v.configuration $v.existingConfigmap -}}
{{- range $key, $value := dict "from" $from "count" $count "reconfig" $reconfig "set" $set "known" $known "live" $live
  "asksCluster" (not (empty (or $set (lookup "v1" "Secret" $d.namespace ""))))
  "serves" (and (int $v.replicaCount) (not $v.diagnosticMode.enabled))
  "hasSuper" (or $reconfig (and $v.backup.schedule (not $ownConfig)))
  "isLoneMember" (and (eq $count 1) (not $ownList) (or (gt $from 1) (eq (toString $live.ZOO_STANDALONE_ENABLED) "no"))) -}}
  {{- $_ := set $d $key $value -}}
{{- end -}}
{{- end -}}

{{/* (any settings, flags and variables): the login of a Job that servers with them accept. It is digest, sasl, or empty. */}}
{{- define "ringkeeper.acceptedLogin" -}}
{{- $given := toYaml . | lower }}{{ $is := `\W+(value\W+)?` }}{{ $schemes := print "enforce.auth.schemes" $is `(\w+ *, *)*` -}}
{{- if regexMatch (print "sessionrequireclientsaslauth" $is "true") $given }}sasl
{{- else if not (regexMatch (print "enforce.auth.enabled" $is "true") $given) }}digest
{{- else if regexMatch (print $schemes `(digest|ip)\b`) $given }}digest
{{- else if regexMatch (print $schemes `sasl\b`) $given }}sasl
{{- end -}}
{{- end -}}

{{/* The login that the new pods accept, and the one that the running pods accept. The super user logs in by digest. */}}
{{- define "ringkeeper.jobLogins" -}}
{{- $v := .Values }}{{ $d := $v.derived }}{{ $outside := list -}}
{{- with $v.extraEnvVarsCM }}{{ $outside = list (lookup "v1" "ConfigMap" $d.namespace (tpl . $)).data }}{{ end -}}
{{- with $v.extraEnvVarsSecret }}{{ range $name, $value := (lookup "v1" "Secret" $d.namespace (tpl . $)).data -}}
  {{- $outside = append $outside (dict $name (b64dec $value)) -}}
{{- end }}{{ end -}}
{{- $_ := set $d "login" (include "ringkeeper.acceptedLogin" (list $v.settings $v.jvmFlags $v.extraEnvVars $outside)) -}}
{{- $_ = set $d "liveLogin" (ternary $d.login (include "ringkeeper.acceptedLogin" (list $d.live $outside)) (empty $d.set)) -}}
{{- $_ = set $d "scalesAsSuper" (and $d.reconfig (eq $d.login "digest")) -}}
{{- end -}}

{{/*
How long a stopping pod serves. While DNS shows old addresses, two stops must outlast its cache of 30 s, or the two newest pods
cannot find each other when the third stops. With TLS or SASL one stop must: those admit a new pod without learning its address.
`status` asks each member by name, so a hook with it ends that wait early. The hook needs the super user and the plaintext port.
*/}}
{{- define "ringkeeper.stop" -}}
{{- range list "stopDelaySeconds" "terminationGracePeriodSeconds" -}}
  {{- if not (regexMatch `^\d*$` (include "ringkeeper.text" (get $ .))) }}{{ fail (printf "%s must be a whole number, without a unit." .) }}{{ end -}}
{{- end -}}
{{- $d := .derived }}{{ $hooks := .lifecycleHooks | default dict -}}
{{- $forDns := ternary 32 15 (not (empty (or .tls.quorum.enabled .auth.quorum.enabled))) -}}
{{- $hasHook := and $d.scalesAsSuper (kindIs "map" $hooks) (not $hooks.preStop) -}}
{{- /* `kubectl apply` starts the Job that removes members while their pods already stop. */ -}}
{{- $delay := include "ringkeeper.text" .stopDelaySeconds | default (ternary (ternary 5 15 $d.asksCluster) $forDns $hasHook) -}}
{{- $_ := set $d "stopDelayMs" (min (mul $delay 1000) (mul .terminationGracePeriodSeconds 500)) -}}
{{- $wait := sub (min $forDns (div .terminationGracePeriodSeconds 2)) $delay -}}
{{- if and $hasHook (gt $wait 0) -}}
  {{- $command := list "ringkeeper" "status" "--connect-timeout=1s" (printf "--wait=%ds" $wait) -}}
  {{- $hooks = set (deepCopy $hooks) "preStop" (dict "exec" (dict "command" $command)) -}}
{{- end -}}
{{- $_ = set $d "lifecycle" $hooks -}}
{{- end -}}

{{/* For clients and for members, if they speak TLS: the secret, its files, and the secret with their passwords. */}}
{{- define "ringkeeper.stores" -}}
{{- $d := .Values.derived }}{{ $_ := set $d "stores" dict -}}
{{- range $side, $tls := pick .Values.tls "client" "quorum" }}{{ if $tls.enabled -}}
  {{- if not (or $tls.existingSecret $tls.autoGenerated) -}}
    {{- fail (printf "tls.%s needs existingSecret or autoGenerated." $side) -}}
  {{- end -}}
  {{- $store := dict "secret" (tpl $tls.existingSecret $ | default (printf "%s-%s-crt" $d.name $side)) "Keystore" "tls.crt" "Truststore" "ca.crt" -}}
  {{- $hasPem := hasKey ((lookup "v1" "Secret" $d.namespace $store.secret).data | default dict) "tls.crt" -}}
  {{- $hasPassword := or $tls.keystorePassword $tls.passwordsSecretName -}}
  {{- if and $tls.existingSecret (or $tls.existingSecretKeystoreKey (and $hasPassword (not $hasPem))) -}}
    {{- $_ = set $store "Keystore" ($tls.existingSecretKeystoreKey | default "zookeeper.keystore.jks") -}}
    {{- $_ = set $store "Truststore" ($tls.existingSecretTruststoreKey | default "zookeeper.truststore.jks") -}}
    {{- $_ = set $store "passwords" (tpl $tls.passwordsSecretName $ | default (printf "%s-%s-tls-pass" $d.name $side)) -}}
  {{- end -}}
  {{- $_ = set $d.stores $side $store -}}
{{- end }}{{ end -}}
{{- /* The side whose stores protect the backups. Members have no quorum stores in the mode accept, nor any with your own zoo.cfg. */ -}}
{{- $v := .Values }}{{ $_ = set $d "backupTls" "" -}}
{{- if and $v.backup.schedule (not (or $v.configuration $v.existingConfigmap)) -}}
  {{- if $v.tls.client.enabled }}{{ $_ = set $d "backupTls" "client" -}}
  {{- else if and $v.tls.quorum.enabled (ne $v.tls.quorum.mode "accept") }}{{ $_ = set $d "backupTls" "quorum" }}{{ end -}}
{{- end -}}
{{- end -}}

{{/*
Members without the secret, or with another, end each other's sessions. So one is made only for a new ensemble, and only where
the next rendering will find it again.
*/}}
{{- define "ringkeeper.sessionSecret" -}}
{{- $v := .Values }}{{ $d := $v.derived }}{{ $own := print $d.name "-session" -}}
{{- $isSet := contains "sessionSecret" (toJson (list $v.settings $v.jvmFlags $v.configuration $v.extraEnvVars)) -}}
{{- $isNew := and (not (or $d.from $v.zooServers $v.configuration $v.existingConfigmap)) (not $d.set) -}}
{{- $isMade := and (not $isSet) (or (lookup "v1" "Secret" $d.namespace $own) (and $isNew $d.asksCluster)) -}}
{{- $_ := set $d "sessionSecret" (tpl ($v.existingSessionSecret | default "") . | default (ternary $own "" (not (empty $isMade)))) -}}
{{- end -}}

{{- define "ringkeeper.refuse" -}}
{{- $several := gt (int .replicaCount) 1 -}}
{{- $oldTls := .service.tls | default dict -}}
{{- if and $several (ne .podManagementPolicy "Parallel") -}}
  {{- fail "podManagementPolicy must be Parallel: the first member is not ready before the others run." -}}
{{- else if and $several .persistence.enabled (or .persistence.existingClaim .persistence.dataLogDir.existingClaim) -}}
  {{- fail "Members cannot share an existingClaim: remove it, or set replicaCount=1." -}}
{{- else if not .derived.clientPorts -}}
  {{- fail "service.disableBaseClientPort leaves no port for clients: set tls.client.enabled." -}}
{{- else if or $oldTls.client_enable $oldTls.quorum_enable -}}
  {{- fail "service.tls is not read, so TLS would be off: use tls.client and tls.quorum." -}}
{{- else if and (eq (toString .allowAnonymousLogin) "false") (not .auth.client.enabled) -}}
  {{- fail "allowAnonymousLogin=false needs auth.client.enabled." -}}
{{- else if and (or .configuration .existingConfigmap) .settings -}}
  {{- fail "Your own zoo.cfg wins over `settings`: write them into it." -}}
{{- else if regexMatch `^v?0\.[1-7]($|[^0-9])` (toString .image.tag) -}}
  {{- fail "This chart needs an image of 0.8 or later: raise image.tag." -}}
{{- else if and .diagnosticMode.enabled .derived.set (not .persistence.enabled) -}}
  {{- fail "Without persistence, diagnosticMode would erase the data: it replaces every pod while none serves." -}}
{{- else if and .backup.schedule (not (regexMatch "^@|^\\s*(\\S+\\s+){4}\\S+\\s*$" .backup.schedule)) -}}
  {{- fail "backup.schedule needs five fields, as in `0 */6 * * *`, or a name such as @daily." -}}
{{- else if and .backup.schedule (not .derived.hasSuper) (not .scaling.existingSecret) -}}
  {{- fail "With your own zoo.cfg, backups need the password of its super user: set scaling.existingSecret." -}}
{{- end -}}
{{- range $name, $part := dict "tls" .tls.quorum "auth" .auth.quorum -}}
  {{- if not (has $part.mode (list "accept" "use" "require")) }}{{ fail (printf "%s.quorum.mode must be accept, use or require." $name) }}{{ end -}}
{{- end -}}
{{- $ports := dict -}}
{{- range concat .derived.clientPorts (list "follower" "election" "adminServer") (ternary (list "metrics") (list) .metrics.enabled) -}}
  {{- $port := toString (get $.containerPorts .) -}}
  {{- if hasKey $ports $port }}{{ fail (printf "containerPorts.%s and containerPorts.%s are both %s: change one." (get $ports $port) . $port) }}{{ end -}}
  {{- $_ := set $ports $port . -}}
{{- end -}}
{{- end -}}
