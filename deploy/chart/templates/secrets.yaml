{{- include "ringkeeper.settle" . }}{{ $v := .Values }}{{ $d := $v.derived }}
{{- /* For each secret: what the values give, and what is made where neither they nor the cluster have a key. */}}
{{- $secrets := dict }}
{{- if and $d.reconfig (not $v.scaling.existingSecret) }}
  {{- $_ := set $secrets "-super" (dict "made" (dict "password" (randAlphaNum 32))) }}
{{- end }}
{{- if and $d.sessionSecret (not $v.existingSessionSecret) }}
  {{- $_ := set $secrets "-session" (dict "made" (dict "secret" (randAlphaNum 32))) }}
{{- end }}
{{- range $side, $names := dict "client" (list "client" "") "quorum" (list "learner" "quorum-") }}
  {{- $auth := get $v.auth $side }}
  {{- if and $auth.enabled (not $auth.existingSecret) }}
    {{- $given := get $auth (print (first $names) "Password") }}{{ $own := $given | default (randAlphaNum 32) }}{{ $all := list }}
    {{- range regexSplit "[,; ]+" $auth.serverUsers -1 }}
      {{- $all = append $all (ternary $own (randAlphaNum 32) (eq . (get $auth (print (first $names) "User")))) }}
    {{- end }}
    {{- $ownKey := print (last $names) (first $names) "-password" }}{{ $allKey := print (last $names) "server-password" }}
    {{- $_ := set $secrets (printf "-%s-auth" $side)
      (dict "given" (dict $ownKey $given $allKey $auth.serverPasswords) "made" (dict $ownKey $own $allKey (join "," $all))) }}
  {{- end }}
{{- end }}
{{- range $side, $store := $d.stores }}
  {{- $tls := get $v.tls $side }}
  {{- if not $tls.existingSecret }}
    {{- $service := printf "%s.%s" $d.name $d.namespace }}
    {{- $hosts := list (print "*." $d.domain) $d.domain $d.name $service (print $service ".svc") (print $service ".svc." $v.clusterDomain) "localhost" }}
    {{- $authority := genCAWithKey (print "ringkeeper-" $side) 3650 (genPrivateKey "ecdsa") }}
    {{- $pair := genSignedCertWithKey $d.name (list "127.0.0.1") $hosts 3650 $authority (genPrivateKey "ecdsa") }}
    {{- $_ := set $secrets (printf "-%s-crt" $side)
      (dict "type" "kubernetes.io/tls" "made" (dict "tls.crt" $pair.Cert "tls.key" $pair.Key "ca.crt" $authority.Cert)) }}
  {{- else if and $store.passwords (not $tls.passwordsSecretName) }}
    {{- $given := dict "keystore-password" $tls.keystorePassword "truststore-password" $tls.truststorePassword }}
    {{- $_ := set $secrets (printf "-%s-tls-pass" $side) (dict "given" $given "made" $given) }}
  {{- end }}
{{- end }}
{{- range $suffix, $secret := $secrets }}
{{- $known := (lookup "v1" "Secret" $d.namespace (print $d.name $suffix)).data | default dict }}
---
apiVersion: v1
kind: Secret
{{ include "ringkeeper.metadata" (list $ (dict "suffix" $suffix)) }}
type: {{ $secret.type | default "Opaque" }}
data:
  {{- range $key, $made := $secret.made }}
  {{ $key }}: {{ include "ringkeeper.text" (dig "given" $key "" $secret) | b64enc | default (get $known $key) | default (toString $made | b64enc) | quote }}
  {{- end }}
{{- end }}
