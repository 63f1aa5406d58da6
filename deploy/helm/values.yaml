image:
  # Required: an image built from deploy/docker/Dockerfile. It may include a tag or a digest.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The name of the objects and of the cluster. The default is RELEASE-chickadee.
fullnameOverride: ""

# The number of nodes. The number of copies of each key is settings.cluster.replicas.
replicaCount: 3

# memory.limit is derived from the memory limit, with room for buffers: 582 MiB of 1Gi.
resources:
  requests:
    cpu: 500m
  limits:
    memory: 1Gi

# Settings of the nodes, by section; see src/manual/settings.md.
# cluster.on_stop is `pause` with persistence, and `leave` without.
settings:
  node:
    threads: 1

# cluster.leave_timeout. The pods' grace period is derived from it.
leaveTimeoutSeconds: 60
# How long a terminating pod keeps accepting clients, while proxies remove it from the service.
preStopSeconds: 5

# The password of the clients. The default is a random one, which upgrades keep.
password: ""
# A Secret with the keys `secret` (from `chickadee keygen`) and `password`, instead of a generated one.
# Set it if you deploy with `helm template` or Argo CD: they would generate a new secret each time.
# All its keys are files in /run/secrets, so it can also hold certificates and an ACL file.
existingSecret: ""

# Set this if the pods' primary addresses are IPv6.
ipv6: false

service:
  type: ClusterIP
  annotations: {}
  # For listeners in `settings`, such as {name: tls, port: 6380}.
  extraPorts: []

# A volume for each node's identity and snapshot. It cannot be changed after the installation.
persistence:
  enabled: false
  # At least twice memory.limit.
  size: 2Gi
  storageClass: ""

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# ScheduleAnyway prefers an even spread of the pods, DoNotSchedule requires it, and Ignore does neither.
spread:
  hosts: ScheduleAnyway
  zones: ScheduleAnyway

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
# The default prefers hosts that run no other node of this cluster.
affinity: {}
priorityClassName: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# These two need the Prometheus Operator. Set the labels by which your Prometheus selects them.
serviceMonitor:
  enabled: false
  interval: 10s
  labels: {}
# The rules and the dashboards cover all clusters, so enable them in one release only.
prometheusRule:
  enabled: false
  labels: {}

# ConfigMaps for Grafana's dashboard sidecar.
dashboards:
  enabled: false
  labels:
    grafana_dashboard: "1"
