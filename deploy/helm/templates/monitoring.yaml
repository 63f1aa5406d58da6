{{- $name := include "chickadee.name" . }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  {{- include "chickadee.metadata" . | nindent 2 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "chickadee.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: admin
      interval: {{ .Values.serviceMonitor.interval }}
      # The rules and the dashboards use these labels.
      relabelings:
        - targetLabel: job
          replacement: chickadee
        - targetLabel: cluster
          {{- $cluster := get (include "chickadee.settings" . | fromYaml) "cluster.name" }}
          replacement: {{ .Values.serviceMonitor.clusterLabel | default $cluster | quote }}
        - targetLabel: node
          sourceLabels: [__meta_kubernetes_pod_name]
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  {{- include "chickadee.metadata" . | nindent 2 }}
    {{- with .Values.prometheusRule.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- .Files.Get "files/rules.yml" | nindent 2 }}
{{- end }}
{{- if .Values.dashboards.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboards
  {{- include "chickadee.metadata" . | nindent 2 }}
    {{- with .Values.dashboards.labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  {{- range $path, $_ := .Files.Glob "files/*.json" }}
  chickadee-{{ base $path }}: {{ $.Files.Get $path | mustFromJson | toJson | quote }}
  {{- end }}
{{- end }}
