{{- if (.Values.backup).enabled -}}
{{- $backup := .Values.backup -}}
{{- $name := include "chickadee.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-admin
  {{- include "chickadee.metadata" . | nindent 2 }}
spec:
  # An export asks one ready node, before and after it reads the keys.
  sessionAffinity: ClientIP
  selector:
    {{- include "chickadee.selector" . | nindent 4 }}
  ports:
    - {name: admin, port: 9400, targetPort: admin}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name | trunc 45 | trimSuffix "-" }}-backup
  {{- include "chickadee.metadata" . | nindent 2 }}
spec:
  schedule: {{ $backup.schedule | default "0 3 * * *" | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A job that never starts would otherwise block all later ones without failing.
      activeDeadlineSeconds: {{ $backup.timeoutSeconds | default 21600 | int }}
      template:
        metadata:
          labels:
            {{- merge (include "chickadee.backupSelector" . | fromYaml) .Values.podLabels | toYaml | nindent 12 }}
          annotations: {{ mergeOverwrite (deepCopy (.Values.podAnnotations | default dict)) ($backup.podAnnotations | default dict) | toJson }}
        spec:
          {{- include "chickadee.pod" . | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "chickadee.container" . | nindent 14 }}
              command:
                - /usr/bin/chickadee
                - export
                - {{ print "/backup/" ($backup.file | default "backup.rdb") | quote }}
                - --keep={{ $backup.keep | default 7 | int }}
                - --addr={{ $name }}-admin:9400
              env:
                - name: POD_NAME
                  valueFrom: {fieldRef: {fieldPath: metadata.name}}
                - {name: CHICKADEE_CLIENT_PASSWORD_FILE, value: /run/secrets/password}
                {{- range $backup.extraEnv }}
                - {{ toJson . }}
                {{- end }}
              resources: {{ $backup.resources | default dict | toJson }}
              volumeMounts:
                - {name: backup, mountPath: /backup}
                - {name: secrets, mountPath: /run/secrets, readOnly: true}
          volumes:
            - name: backup
              persistentVolumeClaim:
                claimName: {{ $backup.existingClaim | default (print $name "-backup") | quote }}
            - name: secrets
              secret:
                secretName: {{ include "chickadee.secretName" . | quote }}
                items: [{key: password, path: password}]
                defaultMode: 288
{{- if not $backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backup
  {{- include "chickadee.metadata" . | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with $backup.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ $backup.size | default "8Gi" }}
{{- end }}
{{- end }}
