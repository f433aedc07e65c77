{{- include "ringkeeper.settle" . }}{{ $v := .Values }}{{ $d := $v.derived }}
{{- $isOutside := ne $v.service.type "ClusterIP" }}
apiVersion: v1
kind: Service
{{ include "ringkeeper.metadata" (list . (pick $v.service "annotations")) }}
spec:
  {{- $given := pick $v.service "type" "clusterIP" "sessionAffinity" "sessionAffinityConfig" }}
  {{- if $isOutside }}{{ $_ := merge $given (pick $v.service "externalTrafficPolicy") }}{{ end }}
  {{- if eq $v.service.type "LoadBalancer" }}{{ $_ := merge $given (pick $v.service "loadBalancerIP" "loadBalancerSourceRanges") }}{{ end }}
  {{- include "ringkeeper.given" (list . $given) | fromYaml | toYaml | nindent 2 }}
  selector: {{- toYaml $d.selector | nindent 4 }}
  ports:
    {{- range $d.clientPorts }}
    - name: tcp-{{ replace "tls" "client-tls" . }}
      port: {{ get $v.service.ports . }}
      targetPort: {{ replace "tls" "client-tls" . }}
      {{- with and $isOutside (get $v.service.nodePorts .) }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}
    {{- with $v.service.extraPorts }}{{ include "ringkeeper.render" (list $ .) | nindent 4 }}{{ end }}
---
apiVersion: v1
kind: Service
{{ include "ringkeeper.metadata" (list . (dict "name" $d.headless "annotations" $v.service.headless.annotations)) }}
spec:
  clusterIP: None
  # Members must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- toYaml $d.selector | nindent 4 }}
  ports:
    {{- range concat $d.clientPorts (list "follower" "election") }}
    - {name: tcp-{{ replace "tls" "client-tls" . }}, port: {{ get $v.containerPorts . }}}
    {{- end }}
