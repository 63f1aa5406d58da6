{{/* All settings of a node by key, as YAML. Kubernetes expands $(VARIABLE) in the values. */}}
{{- define "chickadee.settings" -}}
{{- $name := include "chickadee.name" . -}}
{{- $any := ternary "[::]" "0.0.0.0" .Values.ipv6 -}}
{{- $own := ternary "[$(POD_IP)]" "$(POD_IP)" .Values.ipv6 -}}
{{- /* The plain ports would bypass the clients' certificates. Only a backup needs them from outside. */ -}}
{{- $isPlainLocal := and (.Values.tls).authClients (not (.Values.backup).enabled) -}}
{{- $plain := $any -}}
{{- if $isPlainLocal }}{{ $plain = "127.0.0.1" }}{{ end -}}
{{- $fixed := dict
  "node.name" "$(POD_NAME)"
  "node.data_dir" "/var/lib/chickadee"
  "cluster.leave_timeout" (printf "%ds" (int .Values.leaveTimeoutSeconds))
  "security.secret_file" "/run/secrets/secret"
  "client.password_file" "/run/secrets/password"
  "gossip.listen" (print $own ":7400")
  "peer.listen" (print $own ":7401")
  "client.listen" (print $plain ":6379")
  "client.cluster_listen" (print $plain ":16379")
  "admin.listen" (print $any ":9400")
-}}
{{- /*
The first seeds are single pods, so that only pod 0 can form a cluster alone. The last seed is their
domain, so a pod forms one only with more than half of the pods that it lists. The seeds do not depend on
replicaCount: scaling down would otherwise restart the remaining pods while the others leave.
*/ -}}
{{- $nodes := printf "%s-nodes.%s.svc" $name .Release.Namespace -}}
{{- $host := $own -}}
{{- if (.Values.tls).existingSecret }}{{ $host = print "$(POD_NAME)." (include "chickadee.nodeDomain" .) }}{{ end -}}
{{- $settings := dict
  "node.zone" "$(POD_ZONE)"
  "cluster.name" $name
  "cluster.join" (printf "%[1]s-0.%[2]s,%[1]s-1.%[2]s,%[1]s-2.%[2]s,%[2]s" $name $nodes)
  "cluster.on_stop" (ternary "pause" "leave" .Values.persistence.enabled)
  "client.advertise" (print $host ":6379")
  "client.cluster_advertise" (print $host ":16379")
  "memory.limit" (printf "%dMiB" (include "chickadee.sizes" . | fromYaml | dig "limit" 0 | int))
-}}
{{- if (.Values.tls).existingSecret -}}
  {{- $fixed = merge $fixed (dict
    "client.tls_listen" (print $any ":6380")
    "client.cluster_tls_listen" (print $any ":16380")
    "client.tls_cert_file" "/run/tls/tls.crt"
    "client.tls_key_file" "/run/tls/tls.key"
  ) -}}
  {{- if .Values.tls.authClients -}}
    {{- $folder := ternary "/run/tls" "/run/client-ca" (empty .Values.tls.clientCaSecret) -}}
    {{- $_ := set $fixed "client.tls_client_ca_file" (print $folder "/ca.crt") -}}
    {{- with lookup "v1" "Secret" .Release.Namespace (.Values.tls.clientCaSecret | default .Values.tls.existingSecret) -}}
      {{- if not (dig "data" "ca.crt" "" .) -}}
        {{- fail (printf "the Secret %s has no ca.crt: set tls.clientCaSecret to one with the clients' authority" .metadata.name) -}}
      {{- end -}}
    {{- end -}}
    {{- if ((.Values.settings).sentinel).listen -}}
      {{- fail "tls.authClients closes the plain ports: use settings.sentinel.tls_listen instead of listen" -}}
    {{- end -}}
  {{- else if .Values.tls.clientCaSecret -}}
    {{- fail "tls.clientCaSecret needs tls.authClients" -}}
  {{- end -}}
{{- else if compact (values (.Values.tls | default dict)) -}}
  {{- fail "the options of tls need tls.existingSecret" -}}
{{- end -}}
{{- range $section, $values := .Values.settings -}}
  {{- range $key, $value := $values -}}
    {{- $key = print $section "." $key -}}
    {{- if hasKey $fixed $key -}}
      {{- fail (printf "settings.%s is set by the chart: see values.yaml for what can be changed" $key) -}}
    {{- else if not (has $key (regexFindAll "\\S+" ($.Files.Get "files/settings.txt") -1)) -}}
      {{- fail (printf "settings.%s is not a setting: see docs/operating/settings.md" $key) -}}
    {{- else if kindIs "slice" $value -}}
      {{- $isSimple := true -}}
      {{- range $item := $value -}}
        {{- if not (kindIs "string" $item) -}}
          {{- fail (printf "settings.%s has the item %s, which YAML has not read as a text: put it in quotes" $key (toJson $item)) -}}
        {{- end -}}
        {{- $isSimple = and $isSimple (regexMatch "^\\S+$" $item) -}}
      {{- end -}}
      {{- /* Only quotes show the node that an item is empty, or has a space on purpose. */ -}}
      {{- $value = ternary (join "," $value) (toJson $value) $isSimple -}}
    {{- else if not (kindIs "string" $value) -}}
      {{- $value = toJson $value -}}
    {{- end -}}
    {{- $_ := set $settings $key $value -}}
  {{- end -}}
{{- end -}}
{{- /* The image of an earlier release would refuse 0. */ -}}
{{- if not (int .Values.leaveTimeoutSeconds) }}{{ $_ := unset $fixed "cluster.leave_timeout" }}{{ end -}}
{{- merge $settings $fixed | toYaml -}}
{{- end -}}

{{/* cluster.restart_wait in seconds. */}}
{{- define "chickadee.restartWait" -}}
{{- $text := ((.Values.settings).cluster).restart_wait | default "10m" | toString | nospace | lower -}}
{{- $units := dict "us" 0.000001 "µs" 0.000001 "ms" 0.001 "" 1 "s" 1 "m" 60 "h" 3600 "d" 86400 -}}
{{- $seconds := 0 -}}
{{- range regexFindAll "[0-9.]+([uµm]s|[smhd])?" $text -1 -}}
  {{- $seconds = addf $seconds (mulf (regexFind "[0-9.]+" .) (get $units (regexFind "[^0-9.]+" .))) -}}
{{- end -}}
{{- $seconds | ceil | int -}}
{{- end -}}
