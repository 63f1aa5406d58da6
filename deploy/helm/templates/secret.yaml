{{- if and .Values.existingSecret .Values.password }}
  {{- fail "set password or existingSecret, not both" }}
{{- else if regexMatch "^[#\\s]|\\s$|[\r\n]" .Values.password }}
  {{- fail "password must be one line that does not begin with # or a blank, or end with a blank" }}
{{- else if not .Values.existingSecret }}
{{- $name := include "chickadee.name" . }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  {{- include "chickadee.metadata" . | nindent 2 }}
  annotations:
    # Volumes and clients outlive the release.
    helm.sh/resource-policy: keep
data:
  secret: {{ $kept.secret | default (randAlphaNum 64 | b64enc) | quote }}
  password: {{ coalesce (b64enc .Values.password) $kept.password (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
