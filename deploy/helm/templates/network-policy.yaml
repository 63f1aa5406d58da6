{{- if (.Values.networkPolicy).enabled -}}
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
    - from: {{ .Values.networkPolicy.clients | default $namespace | toJson }}
      ports:
        {{- range include "chickadee.clientPorts" . | fromYamlArray }}
        - {port: {{ .targetPort | default .port }}, protocol: {{ .protocol | default "TCP" }}}
        {{- end }}
    - from: {{ .Values.networkPolicy.monitoring | default $namespace | toJson }}
      ports: [{port: 9400, protocol: TCP}]
    {{- if (.Values.backup).enabled }}
    - from:
        - podSelector: {matchLabels: {{ include "chickadee.backupSelector" . | fromYaml | toJson }}}
      ports: [{port: 6379, protocol: TCP}, {port: 16379, protocol: TCP}, {port: 9400, protocol: TCP}]
    {{- end }}
{{- end }}
