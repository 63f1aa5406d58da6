{{- $isEnabled := (.Values.networkPolicy).enabled -}}
{{- /* With client certificates, the plain ports are for the backup alone. An empty `from` admits all. */ -}}
{{- if or $isEnabled (and (.Values.tls).authClients (.Values.backup).enabled) -}}
{{- $nodes := include "chickadee.selector" . | fromYaml | toJson -}}
{{- $namespace := list (dict "podSelector" dict) -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "chickadee.name" . }}
  {{- include "chickadee.metadata" . | nindent 2 }}
spec:
  podSelector: {matchLabels: {{ $nodes }}}
  policyTypes: [Ingress]
  ingress:
    # All ports, because QUIC also uses ephemeral ones.
    - from:
        - podSelector: {matchLabels: {{ $nodes }}}
    - from: {{ if $isEnabled }}{{ .Values.networkPolicy.clients | default $namespace | toJson }}{{ else }}[]{{ end }}
      ports:
        {{- range include "chickadee.clientPorts" . | fromYamlArray }}
        - {port: {{ .targetPort | default .port }}, protocol: {{ .protocol | default "TCP" }}}
        {{- end }}
    - from: {{ if $isEnabled }}{{ .Values.networkPolicy.monitoring | default $namespace | toJson }}{{ else }}[]{{ end }}
      ports: [{port: 9400, protocol: TCP}]
    {{- if (.Values.backup).enabled }}
    - from:
        - podSelector: {matchLabels: {{ include "chickadee.backupSelector" . | fromYaml | toJson }}}
      ports: [{port: 6379, protocol: TCP}, {port: 16379, protocol: TCP}, {port: 9400, protocol: TCP}]
    {{- end }}
{{- end }}
