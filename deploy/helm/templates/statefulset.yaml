{{- $name := include "chickadee.name" . -}}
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
      automountServiceAccountToken: false
      # A service's variables, such as CHICKADEE_PORT, would look like settings.
      enableServiceLinks: false
      # At worst, a leave, a pause and the snapshot each take the whole timeout.
      terminationGracePeriodSeconds: {{ add .Values.preStopSeconds (mul 3 .Values.leaveTimeoutSeconds) 20 }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      {{- if and (not .Values.affinity) (ne .Values.spread.hosts "Ignore") }}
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
          image: {{ include "chickadee.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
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
            - {name: gossip, containerPort: 7400, protocol: UDP}
            - {name: peer, containerPort: 7401, protocol: UDP}
            - {name: admin, containerPort: 9400}
          # A new pod has an hour to get its data. An update waits for that.
          startupProbe:
            httpGet: {port: admin, path: /readyz}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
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
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/chickadee}
            - {name: secrets, mountPath: /run/secrets, readOnly: true}
      volumes:
        - name: secrets
          secret:
            secretName: {{ include "chickadee.secretName" . | quote }}
            # 0440: a node refuses a secret that all users can read.
            defaultMode: 288
  {{- if not .Values.persistence.enabled }}
        - name: data
          emptyDir: {}
  {{- else }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
  {{- end }}
