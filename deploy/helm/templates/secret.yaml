{{- $name := include "chickadee.name" . }}
{{- if and .Values.existingSecret .Values.password }}
  {{- fail "set password or existingSecret, not both" }}
{{- else if regexMatch "^[#\\s]|\\s$|[\r\n]" .Values.password }}
  {{- fail "password must be one line that does not begin with # or a blank, or end with a blank" }}
{{- else if .Values.existingSecret }}
{{- else if not (lookup "v1" "Secret" .Release.Namespace "") }}
  {{- /* With access to the cluster, that lookup returns a list, even one without items. */ -}}
  {{- if .Values.password }}
    {{- fail "password needs a generated secret, which `helm template` and Argo CD cannot keep: put both into a Secret, and set existingSecret" }}
  {{- end -}}
# No secret is generated without access to the cluster: each run would make another one, and no
# restarted pod could join. The pods wait until you create it, or name another in existingSecret:
#
#   kubectl --namespace {{ .Release.Namespace }} create secret generic {{ $name }} \
#     --from-file=secret=<(openssl rand -hex 32) --from-file=password=<(openssl rand -hex 16)
{{- else }}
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
