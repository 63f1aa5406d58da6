{{- $name := include "chickadee.name" . -}}
{{- /* A running release must stay upgradable, so it gets warnings in the notes instead. */ -}}
{{- with and .Release.IsInstall (include "chickadee.sizes" . | fromYaml).shortfall -}}
  {{- fail . -}}
{{- end -}}
{{- with and .Release.IsInstall (include "chickadee.volumeShortfall" .) -}}
  {{- fail (print . ": raise it, or expand the existing claims and set skipSizeChecks") -}}
{{- end -}}
{{- /* A rolling update would hang at its first pod, which cannot join the older ones. */ -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
  {{- $version := dig "metadata" "labels" "app.kubernetes.io/version" $.Chart.AppVersion . -}}
  {{- $hasNewImage := ne (first .spec.template.spec.containers).image (include "chickadee.image" $) -}}
  {{- if and $hasNewImage (int $.Values.replicaCount) (dig "status" "replicas" 0 .) (semverCompare "<0.8.0-0" $version) -}}
    {{- fail (printf "pods of %s cannot share a cluster with this release: stop them first, as docs/operating/upgrading.md describes. Without persistence, export the keys before that" $version) -}}
  {{- end -}}
{{- end -}}
{{- /* The time to move a full node's data twice, over the network and the disk, at 20 MiB a second. */ -}}
{{- $dataSeconds := div (include "chickadee.sizes" . | fromYaml).limit 10 -}}
{{- $needsTmp := true -}}
{{- range .Values.extraVolumeMounts -}}
  {{- if eq (clean .mountPath) "/tmp" }}{{ $needsTmp = false }}{{ end -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "chickadee.metadata" . | nindent 2 }}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: {{ $name }}-nodes
  # After a stop of the whole cluster, each node needs the snapshots of the others.
  # Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "chickadee.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "chickadee.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      {{- $annotations := deepCopy .Values.podAnnotations }}
      {{- with .Values.password }}
        {{- /* A new password restarts the pods. This hash is slow, because others can read it. */}}
        {{- $_ := set $annotations "checksum/password" (derivePassword 1 "basic" . $.Release.Namespace $name) }}
      {{- end }}
      annotations: {{ toJson $annotations }}
    spec:
      {{- include "chickadee.pod" . | nindent 6 }}
      {{- if int .Values.leaveTimeoutSeconds }}
      # At worst, a first handover, a leave, a pause and the snapshot each take the whole timeout.
      terminationGracePeriodSeconds: {{ add .Values.preStopSeconds (mul 4 .Values.leaveTimeoutSeconds) 20 }}
      {{- else }}
      # Kubernetes does not extend this for a node that makes progress.
      terminationGracePeriodSeconds: {{ add .Values.preStopSeconds 200 $dataSeconds }}
      {{- end }}
      {{- if .Values.affinity }}
      affinity: {{ toJson .Values.affinity }}
      {{- else if ne .Values.spread.hosts "Ignore" }}
      # The spread constraints skip hosts that have no zone label.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "chickadee.selector" . | nindent 20 }}
      {{- end }}
      topologySpreadConstraints:
        {{- range $key, $policy := dict "kubernetes.io/hostname" .Values.spread.hosts "topology.kubernetes.io/zone" .Values.spread.zones }}
        {{- if ne $policy "Ignore" }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $policy }}
          labelSelector:
            matchLabels:
              {{- include "chickadee.selector" $ | nindent 14 }}
        {{- end }}
        {{- end }}
      containers:
        - name: chickadee
          {{- include "chickadee.container" . | nindent 10 }}
          command: [/usr/bin/chickadee, serve]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # Empty unless Kubernetes copies this label from the host to the pod.
            - name: POD_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- range $key, $value := include "chickadee.settings" . | fromYaml }}
            - name: CHICKADEE_{{ $key | replace "." "_" | upper }}
              value: {{ quote $value }}
            {{- end }}
          ports:
            - {name: client, containerPort: 6379}
            - {name: cluster, containerPort: 16379}
            {{- if (.Values.tls).existingSecret }}
            - {name: client-tls, containerPort: 6380}
            - {name: cluster-tls, containerPort: 16380}
            {{- end }}
            - {name: gossip, containerPort: 7400, protocol: UDP}
            - {name: peer, containerPort: 7401, protocol: UDP}
            - {name: admin, containerPort: 9400}
          # After cluster.restart_wait, a pod has 50 minutes to get its data, and more if it is large.
          # An update waits for that.
          startupProbe:
            httpGet: {port: admin, path: /readyz}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: {{ div (add 3000 $dataSeconds (include "chickadee.restartWait" .)) 2 }}
          # All nodes sync when one leaves, so /readyz would empty the service.
          readinessProbe:
            httpGet: {port: admin, path: "/readyz?serving"}
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {port: admin, path: /healthz}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            preStop:
              sleep: {seconds: {{ .Values.preStopSeconds }}}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/chickadee}
            - {name: secrets, mountPath: /run/secrets, readOnly: true}
            {{- if $needsTmp }}
            # For `chickadee export -`.
            - {name: chickadee-tmp, mountPath: /tmp}
            {{- end }}
            {{- if (.Values.tls).clientCaSecret }}
            - {name: client-ca, mountPath: /run/client-ca, readOnly: true}
            {{- end }}
            {{- if (.Values.tls).existingSecret }}
            - {name: tls, mountPath: /run/tls, readOnly: true}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: secrets
          secret:
            secretName: {{ include "chickadee.secretName" . | quote }}
            # 0440: a node refuses a secret that all users can read.
            defaultMode: 288
        {{- if $needsTmp }}
        - {name: chickadee-tmp, emptyDir: {}}
        {{- end }}
        {{- with (.Values.tls).clientCaSecret }}
        # The Secret may also have the authority's key, which the nodes must not get.
        - name: client-ca
          secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}], defaultMode: 288}
        {{- end }}
        {{- with (.Values.tls).existingSecret }}
        - {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 288}}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  {{- if not .Values.persistence.enabled }}
        - name: data
          emptyDir: {}
  {{- else }}
  volumeClaimTemplates:
    # The API server adds these defaults, and Argo CD would show them as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        volumeMode: Filesystem
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
  {{- end }}
