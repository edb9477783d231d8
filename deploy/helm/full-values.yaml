# Values that enable every optional part of the chart. The chart's checks and tests use them.
image:
  repository: registry.example/weir
  functions: true
  pullSecrets: [registry]
snapshots:
  url: s3://snapshots/weir
  credentialsSecret: bucket
serviceAccount:
  annotations: {example.org/identity: weir}
podLabels: {example.org/cost-centre: data}
podSecurityContext: {supplementalGroups: [2000]}
config:
  functions: {memory_limit: 512MiB}
envFrom:
  - secretRef: {name: table-secrets}
volumes:
  - {name: files, persistentVolumeClaim: {claimName: files}}
volumeMounts:
  - {name: files, mountPath: /srv/files}
jobManager:
  antiAffinity: required
  topologyKey: topology.kubernetes.io/zone
  config:
    access.roots: [/srv/files]
    snapshots.idle_interval_ms: 3600000
taskManager:
  autoscaling: {mode: keda, prometheusUrl: "http://prometheus.monitoring:9090"}
  nodeSelector: {pool: streams}
  tolerations:
    - {key: streams, operator: Exists}
  podAnnotations: {example.org/team: streams}
  spill: {size: 50Gi, storageClass: fast}
podMonitor:
  enabled: true
  labels: {release: prometheus}
apply:
  enabled: true
  namespace: shop
  prune: true
  arguments: [--json]
  files:
    numbers.sql: |
      CREATE TABLE numbers (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '1');
      CREATE TABLE discarded (n INT) WITH ('connector' = 'blackhole');
      INSERT INTO discarded SELECT n FROM numbers;
