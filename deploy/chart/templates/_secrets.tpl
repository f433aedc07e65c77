{{/*
Puts the chart's Secrets into .Values.derived.secrets, by name. `data` is what the values give, `recipe` says how the rest is made.
With a cluster to ask, Helm follows the recipe, and keeps what the cluster has. Otherwise a Job does the same, in the cluster.
*/}}
{{- define "ringkeeper.secrets" -}}
{{- $v := .Values }}{{ $d := $v.derived }}{{ $all := dict -}}
{{- if and $d.hasSuper (not $v.scaling.existingSecret) -}}
  {{- $_ := set $all $d.superSecret (dict "data" (dict) "recipe" (dict "random" "password")) -}}
{{- end -}}
{{- if and $d.sessionSecret (not $v.existingSessionSecret) -}}
  {{- $_ := set $all $d.sessionSecret (dict "data" (dict) "recipe" (dict "random" "secret")) -}}
{{- end -}}
{{- range $side, $auth := pick $v.auth "client" "quorum" }}{{ if and $auth.enabled (not $auth.existingSecret) -}}
  {{- $_ := set $all (printf "%s-%s-auth" $d.name $side) (include "ringkeeper.logins" (list $side $auth $d.live) | fromJson) -}}
{{- end }}{{ end -}}
{{- range $side, $store := $d.stores -}}
  {{- $tls := get $v.tls $side }}{{ $service := printf "%s.%s" $d.name $d.namespace -}}
  {{- if not $tls.existingSecret -}}
    {{- $hosts := list $d.name (print "*." $d.domain) $d.domain $service (print $service ".svc") (print $service ".svc." $v.clusterDomain) "localhost" -}}
    {{- $_ := set $all $store.secret (dict "data" (dict) "recipe" (dict "hosts" $hosts)) -}}
  {{- else if and $store.passwords (not $tls.passwordsSecretName) -}}
    {{- $known := (lookup "v1" "Secret" $d.namespace $store.passwords).data | default dict }}{{ $data := dict -}}
    {{- range $key, $given := dict "keystore-password" $tls.keystorePassword "truststore-password" $tls.truststorePassword -}}
      {{- $_ := set $data $key (include "ringkeeper.text" $given | default (get $known $key | b64dec)) -}}
    {{- end -}}
    {{- $_ := set $all $store.passwords (dict "data" $data) -}}
  {{- end -}}
{{- end -}}
{{- if $d.asksCluster -}}
  {{- range $name, $secret := $all }}{{ include "ringkeeper.fill" (list $secret (lookup "v1" "Secret" $d.namespace $name)) }}{{ end -}}
{{- end -}}
{{- $_ := set $d "secrets" $all -}}
{{- end -}}

{{/* (client or quorum, its values, the running pods' variables): the Secret of these logins, as JSON. */}}
{{- define "ringkeeper.logins" -}}
{{- $side := first . }}{{ $auth := index . 1 }}{{ $isQuorum := eq $side "quorum" -}}
{{- $role := ternary "learner" "client" $isQuorum }}{{ $prefix := ternary "quorum-" "" $isQuorum -}}
{{- $user := get $auth (print $role "User") | toString }}{{ $own := include "ringkeeper.text" (get $auth (print $role "Password")) -}}
{{- $ownKey := print $prefix $role "-password" }}{{ $listKey := print $prefix "server-password" -}}
{{- $users := regexFindAll "[^,; \n]+" (toString $auth.serverUsers) -1 }}{{ $data := dict }}{{ $recipe := dict -}}
{{- with include "ringkeeper.text" $auth.serverPasswords -}}
  {{- $listed := get (include "ringkeeper.passwords" (list $auth.serverUsers .) | fromJson) $user }}{{ $own = $own | default $listed -}}
  {{- if ne (len $users) (len (regexFindAll "[^,; \n]+" . -1)) -}}
    {{- fail (printf "auth.%s.serverPasswords must have one password for each of the serverUsers, without commas, semicolons or blanks in it." $side) -}}
  {{- else if and $isQuorum $listed (ne $own $listed) -}}
    {{- fail "auth.quorum.learnerPassword must be the learnerUser's entry in serverPasswords." -}}
  {{- end -}}
  {{- $data = dict $listKey . "users" (join "," $users) -}}
{{- else -}}
  {{- if and (has $user $users) (regexMatch "[,; \n]" $own) }}{{ fail (printf "auth.%s.%sPassword must have no comma, semicolon or blank." $side $role) }}{{ end -}}
  {{- $recipe = dict "users" $users "listKey" $listKey "user" $user "ownKey" $ownKey "given" (and $own (sha256sum $own | trunc 4)) -}}
  {{- $_ := set $recipe "earlier" (get (last .) (ternary "ZOO_QUORUM_SERVER_USERS" "ZOO_SERVER_USERS" $isQuorum)) -}}
{{- end -}}
{{- if and $isQuorum $user (not (has $user $users)) }}{{ fail "auth.quorum.learnerUser must be among the serverUsers." }}{{ end -}}
{{- if $own }}{{ $_ := set $data $ownKey $own }}{{ else }}{{ $_ := set $recipe "random" $ownKey }}{{ end -}}
{{- dict "data" $data "recipe" $recipe | toJson -}}
{{- end -}}

{{/* (users, passwords), both with commas: the passwords by user, as JSON. */}}
{{- define "ringkeeper.passwords" -}}
{{- $all := dict }}{{ $passwords := regexFindAll "[^,; \n]+" (last .) -1 -}}
{{- range $at, $user := regexFindAll "[^,; \n]+" (first . | toString) (len $passwords) }}{{ $_ := set $all $user (index $passwords $at) }}{{ end -}}
{{- toJson $all -}}
{{- end -}}

{{/* (secret, the cluster's object): follows the recipe, as `ringkeeper container secrets` does. */}}
{{- define "ringkeeper.fill" -}}
{{- $secret := first . }}{{ $data := $secret.data }}{{ $recipe := $secret.recipe | default dict }}{{ $known := dict -}}
{{- range $key, $value := (last .).data }}{{ $_ := set $known $key (b64dec $value) }}{{ end -}}
{{- with $recipe.random }}{{ $_ := set $data . (get $known . | default (randAlphaNum 32)) }}{{ end -}}
{{- if $recipe.users -}}
  {{- $byUser := include "ringkeeper.passwords" (list ($known.users | default $recipe.earlier) (get $known $recipe.listKey)) | fromJson }}{{ $list := list -}}
  {{- if $recipe.given }}{{ $_ := set $byUser $recipe.user (get $data $recipe.ownKey) }}{{ end -}}
  {{- range $recipe.users -}}
    {{- $list = append $list (get $byUser . | default (randAlphaNum 32)) -}}
    {{- if eq . $recipe.user }}{{ $_ := set $data $recipe.ownKey (last $list) }}{{ end -}}
  {{- end -}}
  {{- $_ := merge $data (dict $recipe.listKey (join "," $list) "users" (join "," $recipe.users)) -}}
{{- end -}}
{{- with $recipe.hosts -}}
  {{- $authority := genCAWithKey "ringkeeper" 3650 (genPrivateKey "ecdsa") -}}
  {{- $pair := genSignedCertWithKey (first .) (list "127.0.0.1") . 3650 $authority (genPrivateKey "ecdsa") -}}
  {{- $_ := merge $data (pick $known "tls.crt" "tls.key" "ca.crt") (dict "tls.crt" $pair.Cert "tls.key" $pair.Key "ca.crt" $authority.Cert) -}}
{{- end -}}
{{- $_ := set $secret "type" ((last .).type | default (ternary "kubernetes.io/tls" "Opaque" (hasKey $recipe "hosts"))) -}}
{{- $_ = unset $secret "recipe" -}}
{{- end -}}
