{{/*
Where pods run. A helper is a pod of the chart that is no member: a Job, or the pod that holds the backups.
Helpers carry the members' labels, so a rule that a user writes for the members would select them too.
*/}}
{{- define "ringkeeper.helperComponents" -}}
[scaling, secrets, test, backup, backups]
{{- end -}}

{{/* (context, component): the labels and annotations of a helper. A mesh's sidecar would keep a Job from ending. */}}
{{- define "ringkeeper.helperMarks" -}}
{{- $top := first . }}{{ $labels := deepCopy ($top.Values.podLabels | default dict) -}}
{{- if eq (toString (get $labels "sidecar.istio.io/inject")) "true" }}{{ $labels = omit $labels "sidecar.istio.io/inject" }}{{ end -}}
{{- include "ringkeeper.marks" (list $top (dict "component" (last .) "labels" $labels "annotations" $top.Values.scaling.podAnnotations)) -}}
{{- end -}}

{{/* (context, component, term): not empty if the term selects the pods of that component. */}}
{{- define "ringkeeper.selectsComponent" -}}
{{- $term := last . -}}
{{- if and (kindIs "map" $term.labelSelector) (not (has "app.kubernetes.io/component" ($term.matchLabelKeys | default list))) -}}
  {{- $labels := (include "ringkeeper.helperMarks" (list (first .) (index . 1)) | fromYaml).labels }}{{ $selects := true -}}
  {{- /* Kubernetes adds these labels to the pod of a Job. */ -}}
  {{- if not (has (index . 1) (list "zookeeper" "backups")) }}{{ range list "job-name" "controller-uid" }}{{ $_ := merge $labels (dict . "?" (print "batch.kubernetes.io/" .) "?") }}{{ end }}{{ end -}}
  {{- $conditions := $term.labelSelector.matchExpressions | default list -}}
  {{- range $key, $value := $term.labelSelector.matchLabels -}}
    {{- $conditions = append $conditions (dict "key" $key "operator" "In" "values" (list $value)) -}}
  {{- end -}}
  {{- range $conditions -}}
    {{- $isFound := and (hasKey $labels .key) (or (empty .values) (has (get $labels .key) .values)) -}}
    {{- if ne $isFound (has .operator (list "In" "Exists")) }}{{ $selects = false }}{{ end -}}
  {{- end -}}
  {{- if $selects }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* (term, key, operator, values): adds a condition to the term's selector, in place. */}}
{{- define "ringkeeper.addCondition" -}}
{{- $selector := (first .).labelSelector }}{{ $condition := dict "key" (index . 1) "operator" (index . 2) "values" (last .) -}}
{{- $_ := set $selector "matchExpressions" (append ($selector.matchExpressions | default list) $condition) -}}
{{- end -}}

{{/* The values `affinity`, or else the presets, and `topologySpreadConstraints`, with their templates rendered. */}}
{{- define "ringkeeper.givenPlacement" -}}
{{- $affinity := .Values.affinity | default (include "ringkeeper.affinityPresets" .Values | fromYaml) -}}
{{- $text := include "ringkeeper.given" (list . (set (pick .Values "topologySpreadConstraints") "affinity" $affinity)) -}}
{{- with (fromYaml $text).Error }}{{ fail (print "affinity or topologySpreadConstraints is not valid YAML: " .) }}{{ end -}}
{{- $text -}}
{{- end -}}

{{/*
The same for the members, with the helpers excluded from each rule. Anti-affinity works in both directions, so a member would keep
helpers off its node, and a helper could take the place of a member. The other rules would count a helper as a member.
*/}}
{{- define "ringkeeper.memberPlacement" -}}
{{- $placement := include "ringkeeper.givenPlacement" . | fromYaml }}{{ $terms := list -}}
{{- $helpers := include "ringkeeper.helperComponents" . | fromYamlArray -}}
{{- $component := "app.kubernetes.io/component" }}{{ $name := "app.kubernetes.io/name" -}}
{{- $apart := ($placement.affinity).podAntiAffinity | default dict }}{{ $required := "requiredDuringSchedulingIgnoredDuringExecution" -}}
{{- range compact (list $apart ($placement.affinity).podAffinity) -}}
  {{- $terms = concat $terms (get . $required | default list) -}}
  {{- range .preferredDuringSchedulingIgnoredDuringExecution }}{{ $terms = append $terms .podAffinityTerm }}{{ end -}}
{{- end -}}
{{- /* In a spread constraint, an empty selector counts no pod. */ -}}
{{- range $placement.topologySpreadConstraints -}}
  {{- if or (.labelSelector).matchLabels (.labelSelector).matchExpressions .matchLabelKeys }}{{ $terms = append $terms . }}{{ end -}}
{{- end -}}
{{- /* Another application may also have a component `backup`. A second term keeps the user's requirement for its pods. */ -}}
{{- range get $apart $required | default list -}}
  {{- $isForOneApplication := has $name (concat (keys ((.labelSelector).matchLabels | default dict)) (.matchLabelKeys | default list)) -}}
  {{- if and (include "ringkeeper.selectsHelpers" (list $ .)) (not $isForOneApplication) -}}
    {{- $others := toJson . | fromJson -}}
    {{- include "ringkeeper.addCondition" (list $others $component "In" $helpers) -}}
    {{- include "ringkeeper.addCondition" (list $others $name "NotIn" (list (get $.Values.derived.release $name))) -}}
    {{- $_ := set $apart $required (append (get $apart $required) $others) -}}
  {{- end -}}
{{- end -}}
{{- range compact $terms -}}
  {{- if include "ringkeeper.selectsHelpers" (list $ .) }}{{ include "ringkeeper.addCondition" (list . $component "NotIn" $helpers) }}{{ end -}}
{{- end -}}
{{- with $placement }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{/*
A pod of Bitnami's chart keeps its rule until it is replaced, which happens after the hooks. This finds the members that repel the Jobs.
`revisions` identifies them. `place` has the fields that put a hook on the node of one, preferably a ready one.
Only the scheduler enforces anti-affinity, so a pod that names its node can keep all its labels.
*/}}
{{- define "ringkeeper.oldMembers" -}}
{{- $d := .Values.derived }}{{ $place := dict }}{{ $revisions := list -}}
{{- range until (dig "spec" "replicas" 0 $d.set | int) -}}
  {{- $pod := lookup "v1" "Pod" $d.namespace (printf "%s-%d" $d.name .) }}{{ $isReady := false -}}
  {{- range ($pod.status).conditions }}{{ if eq (print .type .status) "ReadyTrue" }}{{ $isReady = true }}{{ end }}{{ end -}}
  {{- range ((($pod.spec).affinity).podAntiAffinity).requiredDuringSchedulingIgnoredDuringExecution -}}
    {{- if and $pod.spec.nodeName (include "ringkeeper.selectsComponent" (list $ "scaling" .)) -}}
      {{- $revisions = append $revisions (dig "labels" "controller-revision-hash" "" $pod.metadata) -}}
      {{- if or (not $place) (and $isReady (not $pod.metadata.deletionTimestamp)) }}{{ $place = pick $pod.spec "nodeName" "tolerations" }}{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $_ := set $d "oldMembers" (dict "place" $place "revisions" (uniq $revisions)) -}}
{{- end -}}

{{/*
The affinity of a helper, as JSON. A helper that old members repel must repel them too. The scheduler then retries it
as soon as one of them is deleted. Otherwise it can wait five minutes, which is also Helm's timeout.
*/}}
{{- define "ringkeeper.helperAffinity" -}}
{{- $d := .Values.derived }}{{ $affinity := dict -}}
{{- with ((include "ringkeeper.givenPlacement" . | fromYaml).affinity).nodeAffinity }}{{ $_ := set $affinity "nodeAffinity" . }}{{ end -}}
{{- with $d.oldMembers.revisions -}}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $d.selector) -}}
  {{- include "ringkeeper.addCondition" (list $term "controller-revision-hash" "In" .) -}}
  {{- $_ := set $affinity "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term)) -}}
{{- end -}}
{{- toJson $affinity -}}
{{- end -}}

{{- define "ringkeeper.affinityPresets" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" .derived.selector) -}}
{{- $node := .nodeAffinityPreset -}}
{{- $nodes := dict "matchExpressions" (list (dict "key" $node.key "operator" "In" "values" $node.values)) -}}
{{- range list
  (list "podAntiAffinity" .podAntiAffinityPreset (list $term) (dict "podAffinityTerm" $term))
  (list "podAffinity" .podAffinityPreset (list $term) (dict "podAffinityTerm" $term))
  (list "nodeAffinity" $node.type (dict "nodeSelectorTerms" (list $nodes)) (dict "preference" $nodes)) }}
{{- if eq (index . 1) "hard" }}
{{ first . }}: {requiredDuringSchedulingIgnoredDuringExecution: {{ index . 2 | toJson }}}
{{- else if eq (index . 1) "soft" }}
{{ first . }}: {preferredDuringSchedulingIgnoredDuringExecution: [{{ set (last .) "weight" 100 | toJson }}]}
{{- end }}
{{- end }}
{{- end -}}

{{/* (context, term): not empty if it selects the hooks, or the members together with any helper. */}}
{{- define "ringkeeper.selectsHelpers" -}}
{{- $top := first . }}{{ $term := last . }}{{ $components := list "scaling" -}}
{{- if include "ringkeeper.selectsComponent" (list $top "zookeeper" $term) }}{{ $components = include "ringkeeper.helperComponents" $top | fromYamlArray }}{{ end -}}
{{- range $components }}{{ include "ringkeeper.selectsComponent" (list $top . $term) }}{{ end -}}
{{- end -}}
