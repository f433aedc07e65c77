{{/* Puts the access file into .Values.derived.access, and the candidate file into .Values.derived.candidate. */}}
{{- define "ringkeeper.access" -}}
{{- $v := .Values }}{{ $d := $v.derived -}}
{{- include "ringkeeper.checkAccess" $v -}}
{{- include "ringkeeper.accessFile" (list . "access" $v.access "-access") -}}
{{- include "ringkeeper.accessFile" (list . "candidate" ($v.access.candidate | default dict) "-access-candidate") -}}
{{- include "ringkeeper.earlierAccess" . -}}
{{- if and (or $d.access $d.candidate) (not (or $v.configuration $v.existingConfigmap)) }}{{ $_ := set $d "hasSuper" true }}{{ end -}}
{{- end -}}

{{/*
(the root, a key of .Values.derived, the file's values, the suffix of its Secret): describes one file under that key.
The description is empty without a file. `secret` names the Secret that has the file. `isExisting` is true if that Secret is the user's.
`text` is the file, if the chart writes it. `checksum` changes with the file, so that the pods restart.
The chart's own Secret has the checksum in its name. So a pod that is created from an earlier revision gets the rules that belong to its mode.
*/}}
{{- define "ringkeeper.accessFile" -}}
{{- $root := first . }}{{ $v := $root.Values }}{{ $d := $v.derived }}{{ $given := index . 2 }}{{ $access := dict -}}
{{- if $given.existingSecret -}}
  {{- $name := tpl $given.existingSecret $root -}}
  {{- $checksum := dig "data" "access.toml" "" (lookup "v1" "Secret" $d.namespace $name) | sha256sum | trunc 8 -}}
  {{- $access = dict "secret" $name "isExisting" true "checksum" $checksum -}}
{{- else if or $given.users $given.subtrees -}}
  {{- $subtrees := deepCopy ($given.subtrees | default dict) }}{{ $client := $v.auth.client }}{{ $lines := list -}}
  {{- /* Where SASL is required, the Jobs cannot log in as the super user. The znode's own ACL still decides who may reconfigure. */ -}}
  {{- if and $d.reconfig (eq $d.login "sasl") $client.enabled $client.clientUser -}}
    {{- range list "/" "/zookeeper" "/zookeeper/config" }}{{ if hasKey ($given.subtrees | default dict) . -}}
      {{- $_ := set $subtrees "/zookeeper/config" (append (get $given.subtrees .) (printf "sasl:%v:rw" $client.clientUser)) -}}
    {{- end }}{{ end -}}
  {{- end -}}
  {{- if $given.users }}{{ $lines = list "[users]" }}{{ end -}}
  {{- range $name, $hash := $given.users }}{{ $lines = append $lines (printf "%s = %s" (toJson $name) (toJson $hash)) }}{{ end -}}
  {{- $lines = append $lines "[subtrees]" -}}
  {{- range $path, $entries := $subtrees }}{{ $lines = append $lines (printf "%s = %s" (toJson $path) (toJson $entries)) }}{{ end -}}
  {{- $text := print (join "\n" $lines) "\n" }}{{ $checksum := sha256sum $text | trunc 8 -}}
  {{- $access = dict "secret" (print $d.name (last .) "-" $checksum) "text" $text "checksum" $checksum -}}
{{- end -}}
{{- $_ := set $d (index . 1) $access -}}
{{- end -}}

{{/*
Sorts the Secrets with earlier rules that Helm has made for this release. Without a cluster to ask, both results are empty.
.Values.derived.neededAccess has, by name, the text of those that a pod may still mount. .Values.derived.unusedAccess names the others.
*/}}
{{- define "ringkeeper.earlierAccess" -}}
{{- $d := .Values.derived }}{{ $needed := dict }}{{ $unused := list }}{{ $status := $d.set.status | default dict -}}
{{- /* Until a rollout ends, pods can have any earlier revision. With OnDelete, Kubernetes may never advance currentRevision. */ -}}
{{- $isRolledOut := and $status (eq (int $status.observedGeneration) (int $d.set.metadata.generation))
  (eq (int $status.updatedReplicas) (int $status.replicas))
  (or (eq (toString $status.currentRevision) (toString $status.updateRevision)) (eq (dig "spec" "updateStrategy" "type" "" $d.set) "OnDelete")) -}}
{{- $volumes := dig "spec" "template" "spec" "volumes" list $d.set | toJson -}}
{{- range (lookup "v1" "Secret" $d.namespace "").items -}}
  {{- $name := .metadata.name -}}
  {{- $isOurs := and (regexMatch (printf "^%s-access(-candidate)?-[0-9a-f]{8}$" (regexQuoteMeta $d.name)) $name)
    (eq (dig "annotations" "meta.helm.sh/release-name" "" .metadata) $.Release.Name)
    (eq (dig "labels" "app.kubernetes.io/component" "" .metadata) "access") -}}
  {{- if and $isOurs (not (has $name (list $d.access.secret $d.candidate.secret))) -}}
    {{- if and $isRolledOut (not (contains (quote $name) $volumes)) }}{{ $unused = append $unused $name -}}
    {{- else }}{{ $_ := set $needed $name (dig "data" "access.toml" "" . | b64dec) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- $_ := set $d "neededAccess" $needed }}{{ $_ = set $d "unusedAccess" $unused -}}
{{- end -}}

{{/* Refuses values that would leave the tree open, or put a password where a hash belongs. The pre-upgrade check validates the rest. */}}
{{- define "ringkeeper.checkAccess" -}}
{{- $given := .access }}{{ $candidate := $given.candidate | default dict -}}
{{- range keys (omit $given "mode" "users" "subtrees" "existingSecret" "candidate") -}}
  {{- fail (printf "access.%s is unknown: use mode, users, subtrees, existingSecret or candidate." .) -}}
{{- end -}}
{{- if not (kindIs "map" $candidate) }}{{ fail "access.candidate must be a map." }}{{ end -}}
{{- range keys (omit $candidate "users" "subtrees" "existingSecret") -}}
  {{- fail (printf "access.candidate.%s is unknown: use users, subtrees or existingSecret." .) -}}
{{- end -}}
{{- $hasRules := or $given.existingSecret $given.users $given.subtrees -}}
{{- if not (has $given.mode (list "enforce" "report")) -}}
  {{- fail "access.mode must be enforce or report." -}}
{{- else if and (eq $given.mode "report") (not $hasRules) -}}
  {{- fail "access.mode applies only to access.users, access.subtrees or access.existingSecret. For another file, set ringkeeper.accessMode." -}}
{{- end -}}
{{- include "ringkeeper.checkAccessFile" (list "access" $given) -}}
{{- include "ringkeeper.checkAccessFile" (list "access.candidate" $candidate) -}}
{{- end -}}

{{/* (the name of one file's values, these values) */}}
{{- define "ringkeeper.checkAccessFile" -}}
{{- $top := first . }}{{ $given := last . }}{{ $hash := "([A-Za-z0-9+/]{26,85}([AEIMQUYcgkosw048]=|[AQgw]==)|[A-Za-z0-9+/]{64})" -}}
{{- range $key, $value := pick $given "users" "subtrees" -}}
  {{- if and $value (not (kindIs "map" $value)) }}{{ fail (printf "%s.%s must be a map." $top $key) }}{{ end -}}
{{- end -}}
{{- if and $given.existingSecret (or $given.users $given.subtrees) -}}
  {{- fail (printf "%s.existingSecret holds the whole file: remove %s.users and %s.subtrees." $top $top $top) -}}
{{- end -}}
{{- range $name, $value := $given.users }}{{ if not (regexMatch (printf "^%s$" $hash) (toString $value)) -}}
  {{- fail (printf "%s.users.%s must be a hash, as `ringkeeper access add-user` writes it." $top $name) -}}
{{- end }}{{ end -}}
{{- $entry := printf "^(world:anyone|ip:[0-9a-fA-F.:/]+|sasl:[^:]+|x509:.+|digest:[^:]+(:%s)?):[cdrwa]+$" $hash -}}
{{- range $path, $entries := $given.subtrees -}}
  {{- if not (kindIs "slice" $entries) }}{{ fail (printf "%s.subtrees: the rule of %s must be a list. [] allows nothing." $top $path) }}{{ end -}}
  {{- if contains "*" $path }}{{ fail (printf "%s.subtrees: * is not a wildcard in %s. A rule covers all znodes below its path." $top $path) }}{{ end -}}
  {{- range $at, $text := $entries }}{{ if not (regexMatch $entry (toString $text)) -}}
    {{- fail (printf "%s.subtrees: entry %d of %s is not SCHEME:ID:PERMISSIONS. Put an entry with a comma in quotes." $top (add1 $at) $path) -}}
  {{- end }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* (the file's text): the same with a placeholder of equal size for each hash, so that it may appear in a Job. */}}
{{- define "ringkeeper.accessWithoutHashes" -}}
{{- $text := . -}}
{{- range regexFindAll `( = "|digest:[^:\n]+:)[A-Za-z0-9+/]{27,}` . -1 | uniq -}}
  {{- $hash := regexFind "[A-Za-z0-9+/]+$" . -}}
  {{- $text = replace $hash (repeat (len $hash) "A") $text -}}
{{- end -}}
{{- $text -}}
{{- end -}}
