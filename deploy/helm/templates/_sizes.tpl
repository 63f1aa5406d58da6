{{/* Converts a quantity of Kubernetes to whole MiB, or to 0 if it is invalid. */}}
{{- define "chickadee.quantity" -}}
{{- $text := toJson . | trimAll "\"" -}}
{{- $number := regexFind "^[0-9]+(\\.[0-9]+)?" $text -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- divf (mulf $number (get $units (trimPrefix $number $text))) 1048576 | int -}}
{{- end -}}

{{/* The sizes of a node in MiB, as YAML. `shortfall` says if the container is too small. */}}
{{- define "chickadee.sizes" -}}
{{- $container := include "chickadee.quantity" .Values.resources.limits.memory | int -}}
{{- if lt $container 320 -}}
  {{- fail (printf "resources.limits.memory is %v: give at least 320Mi, in a form such as 512Mi or 4Gi" .Values.resources.limits.memory) -}}
{{- end -}}
{{- $units := dict "" 1 "b" 1 "k" 1024 "m" 1048576 "g" 1073741824 "t" 1099511627776 "%" (mulf $container 10485.76) -}}
{{- $given := dict -}}
{{- range $key, $section := dict "limit" "memory" "buffers_limit" "client" "max_value_size" "client" -}}
  {{- with dig $section $key "" ($.Values.settings | default dict) -}}
    {{- $text := toJson . | trimAll "\"" | nospace | lower -}}
    {{- if not (regexMatch "^[0-9]+(\\.[0-9]+)?(([kmgt]i?)?b?|%)$" $text) -}}
      {{- fail (printf "settings.%s.%s is %v: give a size such as 512MiB" $section $key .) -}}
    {{- end -}}
    {{- $bytes := mulf (regexFind "[0-9.]+" $text) (get $units (regexFind "[a-z%]" $text)) -}}
    {{- $_ := set $given $key (divf $bytes 1048576) -}}
  {{- end -}}
{{- end -}}
{{- /*
A node needs 1.25 times memory.limit, 150 MiB for the process, and client.buffers_limit: by default a
quarter of memory.limit, and at least twice client.max_value_size.
*/ -}}
{{- $share := ternary 0 0.25 (hasKey $given "buffers_limit") -}}
{{- $buffers := $given.buffers_limit | default (mulf 2 ($given.max_value_size | default 64)) -}}
{{- $fitting := min (divf (sub $container 150) (addf 1.25 $share)) (divf (subf $container 150 $buffers) 1.25) -}}
{{- /* If the buffers leave no space, assume that they are not filled. */ -}}
{{- if lt $fitting 32 -}}
  {{- $fitting = min (divf (sub $container 150) 1.5) (divf (sub $container 278) 1.25) -}}
{{- end -}}
{{- $limit := $given.limit | default $fitting -}}
{{- $needed := addf (mulf 1.25 $limit) (maxf $buffers (mulf $share $limit)) 150 | ceil | int -}}
limit: {{ int $limit }}
{{- if and (gt $needed $container) (not .Values.skipSizeChecks) }}
shortfall: "a node with these settings needs {{ $needed }}Mi: raise resources.limits.memory, or lower memory.limit, client.buffers_limit or client.max_value_size"
{{- end }}
volume: {{ mulf 2 $limit | ceil | int }}
{{- end -}}

{{/* A message if the volume cannot hold a snapshot beside the previous one. */}}
{{- define "chickadee.volumeShortfall" -}}
{{- $needed := (include "chickadee.sizes" . | fromYaml).volume | int -}}
{{- $hasSnapshots := ne (toString ((.Values.settings).snapshot).enabled) "false" -}}
{{- if and .Values.persistence.enabled $hasSnapshots (not .Values.skipSizeChecks) -}}
  {{- if lt (include "chickadee.quantity" .Values.persistence.size | int) $needed -}}
    persistence.size is {{ .Values.persistence.size }}, but snapshots need {{ $needed }}Mi, twice memory.limit
  {{- end -}}
{{- end -}}
{{- end -}}
