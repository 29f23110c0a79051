# docs/operators/kubernetes.md explains how to install, scale, secure and restore an ensemble.
# As a dependency, the chart also takes `enabled`, and imageRegistry, imagePullSecrets, storageClass
# and defaultStorageClass of `global`.

# The objects have the name RELEASE-zookeeper, or RELEASE if it contains "zookeeper". An alias or
# nameOverride replaces "zookeeper". Do not change the name later: the PVCs and members have it.
nameOverride: ""
fullnameOverride: ""
# For all objects and pods.
commonLabels: {}
commonAnnotations: {}

# The servers that vote. Use an odd number. You can change both numbers while clients work.
replicas: 3
# The servers that serve clients without a vote.
observers: 0

image:
  registry: ""
  repository: zk-server
  tag: 0.3.0
  pullPolicy: IfNotPresent
  # Names of secrets.
  pullSecrets: []

# Lines of zoo.cfg. The chart sets the ports, the directories and the members itself.
config:
  tickTime: 2000
  initLimit: 10
  syncLimit: 5
  maxSessionTimeout: 40000
  4lw.commands.whitelist: srvr,ruok,mntr,conf,hash,load
  # The web console on the admin port: read-only or writable.
  # admin.console: read-only
# Options of the form -Dkey=value. The server ignores the options of Java itself.
jvmFlags: ""
# A level such as debug, or a list of target=level. Empty means info.
logLevel: ""
# text or json.
logFormat: text

# Each write waits for the disks of a majority, so choose a class with fast syncs. Kubernetes cannot
# change these values after the installation.
storage:
  size: 10Gi
  # Empty for the default class.
  className: ""
  # With a size, the transaction log gets a volume of its own.
  logSize: ""
  # Pod N uses the PVCs data-NAME-N and data-log-NAME-N if they exist. This is the directory in the
  # first one that holds myid and version-2: `data` for a volume of Bitnami's chart.
  subPath: ""
  # PVCs with other names, for an ensemble of one server.
  existingClaim: ""
  existingLogClaim: ""

# The Service for clients.
service:
  type: ClusterIP
  annotations: {}
  ports: {client: 2181, tls: 2281}
  # With the same keys as `ports`.
  nodePorts: {}
  loadBalancerSourceRanges: []
  # The Service NAME-headless, which gives each server a name.
  headless:
    annotations: {}

# With a memory limit, the server divides it among the tree and the clients.
resources:
  requests: {cpu: 250m, memory: 256Mi}

# `required` keeps voters on different nodes. `preferred` also works with fewer nodes than voters.
podAntiAffinity: required
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
clusterDomain: cluster.local

# Additions to the pods of the servers, in the format of Kubernetes. They may contain templates.
extraEnvVars: []
extraVolumes: []
extraVolumeMounts: []
initContainers: []
sidecars: []

tls:
  # none, accept (the ports 2181 and 2281), or require (only 2281).
  clients: none
  # none, accept, use, or require. A running ensemble needs one upgrade for each of these steps.
  servers: none
  # Whether clients need a certificate: need, want, or none.
  clientAuth: need
  # A secret with tls.crt, tls.key and ca.crt. The certificate must name
  # *.NAME-headless.NAMESPACE.svc.cluster.local and NAME.NAMESPACE.svc.cluster.local.
  # If clients need a certificate, the backup job and the test use tls.crt and tls.key of a second
  # secret, which has the same name with the suffix -client.
  existingSecret: ""
  # Without a secret, this issuer of cert-manager creates both, such as {kind: Issuer, name: my-ca}.
  issuerRef: {}

sasl:
  # none, accept, or require.
  clients: none
  # none, accept, use, or require. A running ensemble needs one upgrade for each of these steps.
  servers: none
  # A secret with jaas.conf, which appears in /sasl. Clients need its section Server, and servers
  # its sections QuorumServer and QuorumLearner. With `clients: require`, the pods of the servers
  # authenticate with its section Client. The backup job and the test then use jaas.conf of a second
  # secret, which has the same name with the suffix -client.
  existingSecret: ""

superUser:
  # A secret with the key `password`, for the digest user `super`. Only its first line counts.
  # Without a secret, each pod has a random password that only the pod knows.
  existingSecret: ""

metrics:
  # Opens port 7000 for Prometheus.
  enabled: false
  # These two objects need the Prometheus operator. It selects them by `labels`.
  serviceMonitor: false
  prometheusRule: false
  labels: {}
  # The address at which you publish docs/operators/alerts.md. Each alert links to its section.
  runbookUrl: ""

# Closes the ports between servers and the admin port to other pods.
networkPolicy:
  enabled: true
  # Who may reach the client ports and the metrics, as the list `from` of a NetworkPolicy. An empty
  # list admits everybody.
  clientsFrom: []
  metricsFrom: []

# Lets a drain stop only one voter at a time.
podDisruptionBudget:
  enabled: true

backup:
  # This needs superUser.existingSecret.
  enabled: false
  schedule: "17 * * * *"
  keep: 48
  size: 10Gi
  className: ""
  # A backup needs less than 100 MiB of memory, also for a large tree.
  resources: {}

# With true, servers whose volumes are all empty wait for a backup instead of serving an empty tree.
awaitRestore: false
# The number of servers of another chart whose volumes these pods continue with. The pods then never
# begin an empty ensemble. See docs/operators/migrating-from-bitnami.md.
takeOverServers: 0
