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
# With 2, a crash of the senior node stops the other until it is back.
replicaCount: 3

# memory.limit is derived from the memory limit, with room for buffers: 582 MiB of 1Gi.
resources:
  requests:
    cpu: 500m
  limits:
    memory: 1Gi
# Installs with sizes that do not fit into the container or the volume. An upgrade only warns.
skipSizeChecks: false

# Settings of the nodes, by section; see docs/operating/settings.md.
# cluster.on_stop is `pause` with persistence, and `leave` without.
# cluster.replicas, virtual_nodes, ring_grace and tombstone_grace apply only when the cluster is formed.
# To change one later, also run `kubectl exec POD -- chickadee cluster set replicas 3`.
settings:
  node:
    threads: 1

# cluster.leave_timeout, from which the pods' grace period is derived. With 0, a stop continues while it
# makes progress, and the grace period follows memory.limit: 200 seconds, and one more for each 10 MiB.
leaveTimeoutSeconds: 0
# How long a terminating pod keeps accepting clients, while proxies remove it from the service.
preStopSeconds: 5

# The password of the clients. The default is a random one, which upgrades keep.
password: ""
# A Secret with the keys `secret` (from `chickadee keygen`) and `password`, instead of a generated one.
# `helm template` and Argo CD generate none, so their pods wait for this one, or for RELEASE-chickadee.
# All its keys are files in /run/secrets, so it can also hold certificates and an ACL file.
existingSecret: ""

# TLS for clients, on the ports 6380 and 16380. The traffic between nodes is always encrypted.
tls:
  # A Secret with tls.crt and tls.key, as cert-manager writes it. The nodes notice a renewal.
  existingSecret: ""
  # Sentinel and cluster clients are sent to POD.DOMAIN, so the certificate must name *.DOMAIN. The
  # default is NAME-nodes.NAMESPACE.svc. Another domain needs your own DNS records for the pods.
  nodeDomain: ""
  # Requires a client certificate, and moves the plain ports to the pod's loopback. With backups they
  # stay open, and a NetworkPolicy admits only the backup's pods to them.
  authClients: false
  # A Secret whose ca.crt signs the clients' certificates. The default is existingSecret, but ACME
  # issuers write no ca.crt.
  clientCaSecret: ""
  # Removes 6379 and 16379 from the service and from what networkPolicy allows to clients.
  hidePlainPorts: false

# Limits incoming traffic. Each list has NetworkPolicy peers; an empty one means this namespace.
networkPolicy:
  enabled: false
  clients: []
  # For the admin port, such as {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}.
  monitoring: []

# Set this if the pods' primary addresses are IPv6.
ipv6: false

service:
  type: ClusterIP
  annotations: {}
  # For listeners in `settings`, such as {name: sentinel, port: 26379}.
  extraPorts: []

# A volume for each node's identity and snapshot. It cannot be changed after the installation.
persistence:
  enabled: false
  # At least twice memory.limit.
  size: 2Gi
  storageClass: ""

# A CronJob that runs `chickadee export`.
backup:
  enabled: false
  schedule: "0 3 * * *"
  timeoutSeconds: 21600
  # The newest backup. Earlier ones get their date in the name. A run that finds no key displaces none.
  file: backup.rdb
  # The number of backups, including the newest.
  keep: 7
  # Without it, the chart creates a claim that outlives the release. That may be pending until the first
  # run, and block `helm --wait`.
  existingClaim: ""
  # At least keep + 1 backups.
  size: 8Gi
  storageClass: ""
  resources: {}
  # These extend and override podAnnotations, for example to turn a sidecar off.
  podAnnotations: {}
  # For example CHICKADEE_USER and CHICKADEE_PASSWORD.
  extraEnv: []

# For the nodes' pods and their container. A mount at /tmp replaces the chart's own.
extraVolumes: []
extraVolumeMounts: []

# The pods do not use the Kubernetes API, and get no token.
serviceAccount:
  create: false
  name: ""
  annotations: {}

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
# true, false or auto. OpenShift assigns the user and group ids, so the defaults below are left out there.
openShift: auto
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
  # The label `cluster`, by default the cluster's name. Alerts tell namespaces apart, but the
  # dashboards do not, so set it for releases of the same name.
  clusterLabel: ""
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
