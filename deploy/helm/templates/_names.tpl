{{/* Kubernetes appends 11 characters to a StatefulSet's name, in a label of at most 63. */}}
{{- define "chickadee.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-chickadee") (contains "chickadee" .Release.Name) -}}
{{- $name = .Values.fullnameOverride | default $name | trunc 52 | trimSuffix "-" -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]*$" $name) -}}
  {{- fail (printf "%q cannot name a service: set fullnameOverride to a letter, followed by a-z, 0-9 or -" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "chickadee.secretName" -}}
{{- .Values.existingSecret | default (include "chickadee.name" .) -}}
{{- end -}}

{{/* The domain of the names that the pods announce with TLS. */}}
{{- define "chickadee.nodeDomain" -}}
{{- .Values.tls.nodeDomain | default (printf "%s-nodes.%s.svc" (include "chickadee.name" .) .Release.Namespace) -}}
{{- end -}}

{{- define "chickadee.selector" -}}
app.kubernetes.io/name: chickadee
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end -}}

{{/* The labels of a backup's pod. The services and the disruption budget must not select it. */}}
{{- define "chickadee.backupSelector" -}}
app.kubernetes.io/name: chickadee-backup
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end -}}

{{/* The namespace and the labels of an object. Further labels may follow. */}}
{{- define "chickadee.metadata" -}}
namespace: {{ quote .Release.Namespace }}
labels:
  {{- include "chickadee.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ quote .Chart.AppVersion }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{- define "chickadee.image" -}}
{{- $image := required "set image.repository to an image built from deploy/docker/Dockerfile" .Values.image.repository -}}
{{- if not (regexMatch ":[^/]+$" $image) -}}
  {{- $image }}:{{ .Values.image.tag | default .Chart.AppVersion -}}
{{- else if .Values.image.tag -}}
  {{- fail "image.repository has a tag or a digest already: remove it, or image.tag" -}}
{{- else -}}
  {{- $image -}}
{{- end -}}
{{- end -}}
