{{/* (context, claimed volumes): refuses what would not roll through. Each new pod must join the pods that serve now. */}}
{{- define "ringkeeper.checkChanges" -}}
{{- $top := first . }}{{ $v := $top.Values }}{{ $d := $v.derived }}{{ $ready := list -}}
{{- if $d.set }}{{ include "ringkeeper.checkVolumes" . }}{{ else }}{{ include "ringkeeper.checkName" $top }}{{ end -}}
{{- range until (dig "spec" "replicas" 0 $d.set | int) -}}
  {{- $pod := lookup "v1" "Pod" $d.namespace (printf "%s-%d" $d.name .) -}}
  {{- range ($pod.status).conditions }}{{ if eq (print .type .status) "ReadyTrue" }}{{ $ready = append $ready $pod.spec }}{{ end }}{{ end -}}
{{- end -}}
{{- $ownConfig := or $v.configuration $v.existingConfigmap -}}
{{- if and $d.known (not $ownConfig) -}}
  {{- range $ready | default (compact (list (($d.set.spec).template).spec)) }}{{ include "ringkeeper.checkData" (list $top .) }}{{ end -}}
{{- end -}}
{{- if and $ready (int $v.replicaCount) -}}
  {{- include "ringkeeper.checkSecrets" $top -}}
  {{- if not $ownConfig }}{{ range $ready }}{{ include "ringkeeper.checkLinks" (list $top .) }}{{ end }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* A parent chart may have several ensembles in one release. */}}
{{- define "ringkeeper.checkName" -}}
{{- if and .Release.IsUpgrade (not (contains "/charts/" .Template.BasePath)) -}}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items -}}
  {{- $isOurs := eq (dig "annotations" "meta.helm.sh/release-name" "" .metadata) $.Release.Name -}}
  {{- if and $isOurs (eq (dig "labels" "app.kubernetes.io/component" "" .metadata) "zookeeper") -}}
    {{- fail (printf "A new name or namespace would replace %s by an empty ensemble. Keep both, or install a second release on copies of the volumes (`ringkeeper help kubernetes-recovery`)." .metadata.name) -}}
  {{- end -}}
{{- end }}{{ end -}}
{{- end -}}

{{/* A quantity as a number: Kubernetes writes 1024Mi as 1Gi. */}}
{{- define "ringkeeper.bytes" -}}
{{- $unit := regexFind "[A-Za-z]*$" . -}}
{{- $factors := dict "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- mulf (trimSuffix $unit .) (get $factors $unit | default 1) | printf "%.6g" -}}
{{- end -}}

{{- define "ringkeeper.checkVolumes" -}}
{{- $v := (first .).Values }}{{ $d := $v.derived }}{{ $old := $d.set.spec.volumeClaimTemplates | default list -}}
{{- $orphan := printf "run `kubectl -n %s delete statefulset %s --cascade=orphan`, which keeps the pods, and upgrade again" $d.namespace $d.name -}}
{{- $class := coalesce $v.global.storageClass $v.persistence.storageClass $v.global.defaultStorageClass | default "" | trimPrefix "-" -}}
{{- if ne (len $old) (len (last .)) -}}
  {{- fail "persistence.enabled, existingClaim and dataLogDir cannot add or remove a volume. Keep them, or restore a backup into a new release." -}}
{{- end -}}
{{- range $at, $new := last . -}}
  {{- $was := (index $old $at).spec }}{{ $size := toString $was.resources.requests.storage -}}
  {{- $marks := include "ringkeeper.given" (list (first $) (pick $v.persistence "labels" "annotations")) | fromYaml -}}
  {{- range $kind := list "labels" "annotations" }}{{ $had := get (index $old $at).metadata $kind | default dict -}}
    {{- if ne (toJson $had) (toJson (get $marks $kind | default dict)) }}{{ fail (printf "To change persistence.%s, %s." $kind $orphan) }}{{ end -}}
  {{- end -}}
  {{- if ne (include "ringkeeper.bytes" $size) (include "ringkeeper.bytes" (toString $new.claim.size)) -}}
    {{- fail (printf "A StatefulSet cannot resize its volumes of %s. Enlarge each PersistentVolumeClaim, %s." $size $orphan) -}}
  {{- else if or (ne ($was.storageClassName | default "") $class) (ne (toJson $was.accessModes) (toJson $v.persistence.accessModes)) -}}
    {{- fail (printf "A StatefulSet cannot change its storage class or access modes: %s. Then replace one volume at a time." $orphan) -}}
  {{- end -}}
{{- end -}}
{{- if ne $d.set.spec.podManagementPolicy $v.podManagementPolicy }}{{ fail (printf "To change podManagementPolicy, %s." $orphan) }}{{ end -}}
{{- end -}}

{{/* (context, a pod's spec): the container of its server, as JSON. A service mesh may put its own first. */}}
{{- define "ringkeeper.serverOf" -}}
{{- range (last .).containers }}{{ if eq .name "zookeeper" }}{{ toJson . }}{{ end }}{{ end -}}
{{- end -}}

{{/* (context, a pod's spec): what the volumes remember. */}}
{{- define "ringkeeper.checkData" -}}
{{- $v := (first .).Values }}{{ $server := include "ringkeeper.serverOf" . | fromJson -}}
{{- $old := include "ringkeeper.variables" $server.env | fromJson -}}
{{- $new := include "ringkeeper.variables" (include "ringkeeper.wholeEnvironment" (first .) | fromYamlArray) | fromJson -}}
{{- if and $old.RINGKEEPER_FIRST_ID (ne (toString $old.RINGKEEPER_FIRST_ID) (toString $new.RINGKEEPER_FIRST_ID)) -}}
  {{- fail (printf "Each volume has its member's id: keep minServerId=%s, or restore a backup into a new release." $old.RINGKEEPER_FIRST_ID) -}}
{{- else if and $v.derived.reconfig $old.ZOO_RECONFIG_ENABLED (ne (toString ($old.ZOO_CFG_clientPort | default $old.ZOO_PORT_NUMBER)) (toString ($new.ZOO_CFG_clientPort | default $new.ZOO_PORT_NUMBER))) -}}
  {{- fail (printf "The ensemble's list of members has the client port %s. Keep containerPorts.client and change service.ports.client, or set scaling.enabled=false." $old.ZOO_PORT_NUMBER) -}}
{{- end -}}
{{- $user := (include "ringkeeper.security" (list (first .) $v.containerSecurityContext) | fromYaml).securityContext.runAsUser -}}
{{- $was := ($server.securityContext).runAsUser }}{{ $pod := $v.podSecurityContext -}}
{{- $staysClosed := and (eq (int $pod.fsGroup) (int ((last .).securityContext).fsGroup)) (eq (toString $pod.fsGroupChangePolicy) "OnRootMismatch") -}}
{{- if and $user $was (ne (int $user) (int $was)) $staysClosed $v.persistence.enabled -}}
  {{- fail "Another runAsUser could not read the data: also set podSecurityContext.fsGroupChangePolicy=Always." -}}
{{- end -}}
{{- end -}}

{{/* (context, {name, key}, whether the new release counts): the content of a Secret's key; empty if there is none. */}}
{{- define "ringkeeper.secretValue" -}}
{{- $d := (first .).Values.derived }}{{ $ref := index . 1 -}}
{{- if not (kindIs "map" $ref) }}{{ $ref | default "" -}}
{{- else if and (last .) (hasKey $d.secrets $ref.name) }}{{ get (get $d.secrets $ref.name).data $ref.key -}}
{{- else }}{{ dig "data" $ref.key "" (lookup "v1" "Secret" $d.namespace $ref.name) | b64dec }}{{ end -}}
{{- end -}}

{{- define "ringkeeper.checkSecrets" -}}
{{- $v := .Values }}{{ $d := $v.derived -}}
{{- $new := include "ringkeeper.variables" (include "ringkeeper.wholeEnvironment" . | fromYamlArray) | fromJson }}{{ $refs := values $new -}}
{{- range $d.stores }}{{ $refs = concat $refs (list (dict "name" .secret "key" .Keystore) (dict "name" .secret "key" .Truststore)) }}{{ end -}}
{{- with $d.sessionSecret }}{{ $refs = append $refs (dict "name" . "key" "secret") }}{{ end -}}
{{- range list $d.access $d.candidate }}{{ if .isExisting }}{{ $refs = append $refs (dict "name" .secret "key" "access.toml") }}{{ end }}{{ end -}}
{{- /* A parent chart or extraDeploy may bring a Secret in this upgrade. */ -}}
{{- if not (or $v.extraDeploy (contains "/charts/" .Template.BasePath)) -}}
  {{- range $refs }}{{ if and (kindIs "map" .) (not .optional) (not (hasKey $d.secrets .name)) -}}
    {{- if not (hasKey ((lookup "v1" "Secret" $d.namespace .name).data | default dict) .key) -}}
      {{- fail (printf "There is no Secret %s with the key %s: create it first." .name .key) -}}
    {{- end -}}
  {{- end }}{{ end -}}
  {{- range $value, $kind := dict "extraEnvVarsCM" "ConfigMap" "existingConfigmap" "ConfigMap" "extraEnvVarsSecret" "Secret" -}}
    {{- with tpl (get $v $value) $ }}{{ if not (lookup "v1" $kind $d.namespace .) }}{{ fail (printf "There is no %s %s: create it first." $kind .) }}{{ end }}{{ end -}}
  {{- end -}}
  {{- range include "ringkeeper.render" (list . ($v.extraVolumes | default list)) | fromYamlArray }}{{ with .secret -}}
    {{- if not (or .optional (hasKey $d.secrets .secretName) (lookup "v1" "Secret" $d.namespace .secretName)) -}}
      {{- fail (printf "There is no Secret %s: create it first." .secretName) -}}
    {{- end -}}
  {{- end }}{{ end -}}
  {{- range ((($d.set.spec).template).spec).volumes }}{{ if and (eq .name "session") $d.sessionSecret -}}
    {{- $was := include "ringkeeper.secretValue" (list $ (dict "name" .secret.secretName "key" "secret") false) -}}
    {{- if and $was (ne $was (include "ringkeeper.secretValue" (list $ (dict "name" $d.sessionSecret "key" "secret") true))) -}}
      {{- fail "Another session secret ends every session. Copy the old one into the new Secret, or upgrade with replicaCount=0 first." -}}
    {{- end -}}
  {{- end }}{{ end -}}
  {{- range list "ZOO_SERVER_" "ZOO_QUORUM_SERVER_" -}}
    {{- $users := include "ringkeeper.secretValue" (list $ (get $new (print . "USERS")) true) -}}
    {{- $passwords := include "ringkeeper.secretValue" (list $ (get $new (print . "PASSWORDS")) true) -}}
    {{- if and $passwords (ne (len (regexFindAll "[^,; \n]+" $users -1)) (len (regexFindAll "[^,; \n]+" $passwords -1))) -}}
      {{- fail (printf "The Secret must have one password for each of the serverUsers %s: change it first." $users) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* From variables by name: how far TLS and logins between members are on. 0 off, 1 accept, 2 use, 3 require. */}}
{{- define "ringkeeper.stages" -}}
{{- $on := list "yes" "true" "1" }}{{ $both := has .ZOO_CFG_portUnification $on -}}
tls: {{ if has (.ZOO_CFG_sslQuorum | default .ZOO_TLS_QUORUM_ENABLE) $on }}{{ ternary 2 3 $both }}{{ else }}{{ ternary 1 0 $both }}{{ end }}
{{- $auth := 0 }}
{{- range list "enableSasl" "learnerRequireSasl" "serverRequireSasl" }}
  {{- if has (get $ (print "ZOO_CFG_quorum.auth." .) | default $.ZOO_ENABLE_QUORUM_AUTH) $on }}{{ $auth = add1 $auth }}{{ end }}
{{- end }}
auth: {{ $auth }}
{{- end -}}

{{/* (context, stages added to TLS, and to logins): what members must agree on, as one word. A rollback renders nothing, so a hook compares it. */}}
{{- define "ringkeeper.links" -}}
{{- $v := (first .).Values }}{{ $ports := $v.containerPorts -}}
{{- $new := include "ringkeeper.variables" (include "ringkeeper.wholeEnvironment" (first .) | fromYamlArray) | fromJson -}}
{{- $stages := include "ringkeeper.stages" $new | fromYaml -}}
tls{{ add $stages.tls (index . 1) }}/auth{{ add $stages.auth (last .) }}/{{ $ports.follower }}/{{ $ports.election }}/{{ $v.minServerId }}/{{ $v.derived.domain }}/
{{- if $v.derived.reconfig }}{{ $ports.client }}{{ end -}}
{{- end -}}

{{/* (context, a serving pod's spec) */}}
{{- define "ringkeeper.checkLinks" -}}
{{- $top := first . }}{{ $v := $top.Values }}{{ $d := $v.derived }}{{ $server := include "ringkeeper.serverOf" . | fromJson -}}
{{- $old := include "ringkeeper.variables" $server.env | fromJson -}}
{{- $new := include "ringkeeper.variables" (include "ringkeeper.wholeEnvironment" $top | fromYamlArray) | fromJson -}}
{{- $hasMoved := and $d.known.servers (not $v.zooServers) $old.ZOO_RECONFIG_ENABLED (not (contains (print "." $d.domain ":") $d.known.servers)) -}}
{{- range $server.ports }}{{ if has .name (list "follower" "election") -}}
  {{- $hasMoved = or $hasMoved (ne (int .containerPort) (int (get $v.containerPorts .name))) -}}
{{- end }}{{ end -}}
{{- if and $hasMoved (or $d.reconfig (gt (int $d.count) 1)) -}}
  {{- fail "Members with other ports or another domain cannot join the running ones. Upgrade with replicaCount=0 first. With scaling, the new pods then wait for `ringkeeper detach` (`ringkeeper help kubernetes-recovery`)." -}}
{{- end -}}
{{- if gt (int $d.count) 1 -}}
  {{- $from := include "ringkeeper.stages" $old | fromYaml }}{{ $to := include "ringkeeper.stages" $new | fromYaml -}}
  {{- range $name, $stage := $from }}{{ $steps := sub (get $to $name) $stage -}}
    {{- if or (gt $steps 1) (lt $steps -1) -}}
      {{- $next := index (list "" "accept" "use") (add $stage (ternary 1 -1 (gt $steps 0))) -}}
      {{- fail (printf "New pods could not join the running ones. Change %s.quorum one step at a time (off, accept, use, require), and let each rollout finish. Next: %s.quorum.enabled=true,%s.quorum.mode=%s" $name $name $name $next) -}}
    {{- end -}}
  {{- end -}}
  {{- if and (ge (add $from.auth $to.auth) 3) $old.ZOO_QUORUM_LEARNER_PASSWORD $new.ZOO_QUORUM_LEARNER_PASSWORD -}}
    {{- include "ringkeeper.checkLogin" (list $top $old $new false) }}{{ include "ringkeeper.checkLogin" (list $top $new $old true) -}}
  {{- end -}}
  {{- range (last .).volumes }}{{ if and (eq .name "quorum-tls") $d.stores.quorum (ge (add $from.tls $to.tls) 3) -}}
    {{- $was := include "ringkeeper.secretValue" (list $top (dict "name" .secret.secretName "key" "ca.crt") false) | nospace -}}
    {{- $will := include "ringkeeper.secretValue" (list $top (dict "name" $d.stores.quorum.secret "key" "ca.crt") true) | nospace -}}
    {{- if not (or (contains $was $will) (contains $will $was)) -}}
      {{- fail "The new Secret of tls.quorum has another CA. Put the same ca.crt, with both CAs, into both Secrets first; or go back to tls.quorum.mode=accept for the change." -}}
    {{- end -}}
  {{- end }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* (context, the variables of a caller, those of the member that it calls, whether the caller is the new pod) */}}
{{- define "ringkeeper.checkLogin" -}}
{{- $top := first . }}{{ $caller := index . 1 }}{{ $called := index . 2 -}}
{{- $password := include "ringkeeper.secretValue" (list $top $caller.ZOO_QUORUM_LEARNER_PASSWORD (last .)) -}}
{{- $all := include "ringkeeper.secretValue" (list $top $called.ZOO_QUORUM_SERVER_PASSWORDS (not (last .))) -}}
{{- $known := include "ringkeeper.passwords" (list $called.ZOO_QUORUM_SERVER_USERS $all) | fromJson -}}
{{- if and $password $all (ne (get $known (toString $caller.ZOO_QUORUM_LEARNER_USER)) $password) -}}
  {{- fail "Old and new pods would refuse each other's login. Change auth.quorum in three upgrades: append a new user to serverUsers, make it the learnerUser, and remove the old one." -}}
{{- end -}}
{{- end -}}
