{{/*
`helm upgrade --reuse-values` lacks the defaults of values that the installed chart did not have. So
templates read those as `(.Values.section).key`, and have their own defaults.
*/}}

{{/* The part of a pod's specification that nodes and backups share. */}}
{{- define "chickadee.pod" -}}
automountServiceAccountToken: false
# A service's variables, such as CHICKADEE_PORT, would look like settings.
enableServiceLinks: false
{{- if or (.Values.serviceAccount).create (.Values.serviceAccount).name }}
serviceAccountName: {{ .Values.serviceAccount.name | default (include "chickadee.name" .) | quote }}
{{- end }}
{{- $context := .Values.podSecurityContext | default dict }}
{{- $isDetected := .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- if ternary .Values.openShift $isDetected (kindIs "bool" .Values.openShift) }}
  {{- range $id := list "runAsUser" "runAsGroup" "fsGroup" }}
    {{- if eq (get $context $id | int) 65532 }}{{ $context = omit $context $id }}{{ end }}
  {{- end }}
{{- end }}
securityContext:
  {{- toYaml $context | nindent 2 }}
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The part of a container that nodes and backups share. */}}
{{- define "chickadee.container" -}}
image: {{ include "chickadee.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/* The ports of the clients' service. */}}
{{- define "chickadee.clientPorts" -}}
{{- if not (or (.Values.tls).hidePlainPorts (.Values.tls).authClients) }}
- {name: client, port: 6379, targetPort: client}
- {name: cluster, port: 16379, targetPort: cluster}
{{- end }}
{{- if (.Values.tls).existingSecret }}
- {name: client-tls, port: 6380, targetPort: client-tls}
- {name: cluster-tls, port: 16380, targetPort: cluster-tls}
{{- end }}
{{- range .Values.service.extraPorts }}
- {{ toJson . }}
{{- end }}
{{- end -}}
