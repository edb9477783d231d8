# The values of Weir's chart. docs/operations/kubernetes.md explains the installation.

image:
  repository: weir
  # The default is the chart's version.
  tag: ""
  # Appends `-functions` to the tag of JobManagers and TaskManagers, which selects the variant with Python and Java.
  functions: false
  pullPolicy: IfNotPresent
  pullSecrets: []

# Set either `url` or `volume.enabled`.
snapshots:
  # A location in a bucket, such as s3://my-bucket/weir.
  url: ""
  # A secret whose keys become environment variables, such as AWS_REGION, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  credentialsSecret: ""
  # A volume whose storage class supports ReadWriteMany. It is kept when the release is uninstalled.
  volume:
    enabled: false
    size: 100Gi
    storageClass: ""

serviceAccount:
  # For example, the annotation that gives the pods a cloud identity.
  annotations: {}

# These settings apply to all pods. A component's own labels and priority class take precedence.
podLabels: {}
priorityClassName: ""
# Overrides the restrictive defaults by key. An empty string removes a key, as OpenShift needs for runAsUser,
# runAsGroup and fsGroup.
podSecurityContext: {}
securityContext: {}

# These four settings apply to JobManagers and TaskManagers, which need the same files and secrets.
# `config` has keys of docs/operations/configuration.md, either nested or with dots.
config: {}
envFrom: []
volumes: []
volumeMounts: []

# There are always three JobManagers, because the members of a cluster are fixed when it is created.
jobManager:
  # Overrides `image.tag`, so that one kind of server can be upgraded at a time.
  imageTag: ""
  config: {}
  # The volume also holds a copy of all materialized tables. Their history and the temporary files of queries may each
  # take a quarter of it.
  storage: {size: 1Gi, storageClass: ""}
  # The part of the memory limit that queries of materialized tables may use.
  queryMemory: 1GiB
  resources:
    requests: {cpu: 500m, memory: 256Mi}
    limits: {memory: 2Gi}
  # Whether pods of this kind avoid each other: `preferred`, `required` or `none`.
  antiAffinity: preferred
  topologyKey: kubernetes.io/hostname
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""

taskManager:
  imageTag: ""
  replicas: 3
  # Use one slot per core, and half of the memory.
  slots: 2
  memoryBudget: 2GiB
  # The disk for spilled state, which is the node's own by default.
  spill:
    # Gives each pod an ephemeral claim of this size, and limits the state to nine tenths of it.
    size: ""
    storageClass: ""
    # Any other kind of volume instead of that claim, such as {emptyDir: {sizeLimit: 50Gi}}.
    volume: {}
  # The time that jobs have for a last checkpoint when a pod is deleted.
  drainSeconds: 10
  # The number of pods that may be evicted at once.
  maxUnavailable: 1
  # Uses a certificate for each pod instead of a shared one; see deploy/kubernetes-secrets.
  individualCertificates: false
  # Scales by the metric weir_taskmanagers_wanted instead of `replicas`.
  autoscaling:
    # `none`, `keda`, or `hpa` if an adapter provides that metric as an external metric.
    mode: none
    minReplicas: 1
    maxReplicas: 10
    # Removing a TaskManager restarts its jobs, so a lower number must persist for this long.
    scaleDownSeconds: 600
    # The Prometheus server that KEDA queries.
    prometheusUrl: ""
  config: {}
  resources:
    requests: {cpu: "2", memory: 4Gi}
    limits: {memory: 4Gi}
  antiAffinity: preferred
  topologyKey: kubernetes.io/hostname
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""

store:
  imageTag: ""
  config: {}
  storage: {size: 100Gi, storageClass: ""}
  resources:
    requests: {cpu: "1", memory: 1Gi}
    limits: {memory: 2Gi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""

# A PodMonitor for the Prometheus Operator.
podMonitor:
  enabled: false
  interval: 30s
  labels: {}

# Runs `weir apply` after each installation and upgrade.
apply:
  enabled: false
  # The directory to apply: either its files by name, or a ConfigMap that has them.
  files: {}
  existingConfigMap: ""
  # The Weir namespace, if it is not the default one.
  namespace: ""
  # Stops the jobs that are not in the directory.
  prune: false
  # Further arguments, such as [--from-now, clicks].
  arguments: []
  # A secret whose key `token` has the token to use instead of the admin's.
  tokenSecret: ""
  timeoutSeconds: 1800
  podLabels: {}
  priorityClassName: ""
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 512Mi}
