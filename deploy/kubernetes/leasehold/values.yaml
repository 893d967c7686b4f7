# Settings of a Leasehold cluster: helm install leasehold deploy/kubernetes/leasehold --values my-values.yaml
# An even number of nodes tolerates no more failures than the odd number below it.
# After a scale-down, the remaining nodes remove the others from the cluster: see docs/kubernetes.md.
replicaCount: 3

image:
  repository: leasehold
  # Default: the chart's appVersion. Put it in quotes: YAML reads 0.10 as the number 0.1.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

nameOverride: ""
fullnameOverride: ""

# Each GiB of the memory limit admits about 9,800 client connections.
resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 1Gi

persistence:
  # Default: the Kubernetes cluster's default storage class. "-" means no class.
  storageClass: ""
  size: 8Gi

# Enables TLS on all ports. Set the output of `leasehold secret`, or the name of a Secret that contains it.
# The chart needs this, your own certificates (docs/reference/operations.md), or `insecure`.
secret:
  value: ""
  existingSecret: ""
  existingSecretKey: secret
# Runs without TLS. Anyone who reaches a pod can then release any lock, read a backup and remove nodes.
insecure: false
# A new cluster with TLS requires access tokens. It also admits the secret, and the passwords and Dapr tokens in `config`.
# An existing or restored cluster keeps its setting: change that with `leasehold access require`.
requireTokens: true
# Plaintext connections when a secret is set: `allow` or `deny`. Default: see docs/reference/settings.md.
plaintext: ""
# Load balancer names and addresses to include in the certificate.
tlsNames: []

# The web console, served at / on the HTTP port. The password lets its users force-release locks.
console:
  password: ""
  existingSecret: ""
  existingSecretKey: password
  # Origins that may send cross-origin requests to the HTTP port.
  origins: []

# A dedicated Redis Sentinel port, usually 26379, which .NET clients need for failover. 0 disables it.
# Port 7403 serves Sentinel for other clients in either case.
sentinelPort: 0

# Additional settings, as in deploy/leasehold.toml: tuning, Redis passwords, Dapr. Stored in a Secret.
# Without Dapr settings here, in extraArgs or in extraEnv, there is one Dapr store, named lockstore.
# To serve SDKs that send no app id, add LEASEHOLD_DAPR_APP_ID to extraEnv.
config: ""
extraArgs: []
# The nodes and the backup job get these three. Use them for your own certificates, and for password files.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# A CronJob that writes one backup per run, named JOB.backup. It deletes none.
backup:
  enabled: false
  schedule: "17 3 * * *"
  # The volume claim for the files. Do not give it the `app` label of the pods: a restore deletes those claims.
  existingClaim: ""

# Only for a rehearsal. A real restore needs no value: run `leasehold cluster init --from`, as in docs/kubernetes.md.
restore:
  # Makes `leasehold cluster init` form a copy that never contacts the original cluster. Install it in another namespace.
  # It cannot be combined with backup.enabled, service.annotations, or a service.type other than ClusterIP.
  rehearsal: false
  # The backup to rehearse: a key in restore.existingSecret, or the name of a file in backup.existingClaim.
  file: ""
  existingSecret: ""

service:
  type: ClusterIP
  annotations: {}

networkPolicy:
  enabled: true
  # Sources that can connect to the client ports. Default: all.
  from: []

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# How long a deleted pod keeps running while the quorum needs it, as in an upgrade with another pod down. 0 disables this.
# Deleting the namespace while pods run can take half this time: uninstall first.
quorumWaitSeconds: 3600

# `true` omits the user and group ids, for platforms that assign them. `auto` detects OpenShift.
platformAssignsIds: auto

# `hard`: nodes never share a machine. `soft`: they share one only if necessary. Empty: no anti-affinity.
podAntiAffinityPreset: hard
# Overrides the preset.
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints:
- maxSkew: 1
  topologyKey: topology.kubernetes.io/zone
  whenUnsatisfiable: ScheduleAnyway
priorityClassName: ""
podAnnotations: {}
podLabels: {}

metrics:
  # Export calls by principal. Their names become visible in /metrics.
  principals: false
  # This and prometheusRule need the Prometheus Operator.
  serviceMonitor:
    enabled: false
    interval: 15s
    # A Secret with the keys `token` and `ca.pem`. If the cluster requires tokens, Prometheus needs one to get the names
    # of locks and namespaces instead of opaque labels: `leasehold access grant prometheus --role read --namespace '*'`.
    # docs/reference/operations.md has all commands.
    existingSecret: ""
    # Labels that your Prometheus uses to select it.
    labels: {}
  # The alert rules in deploy/monitoring/alerts.yaml.
  prometheusRule:
    enabled: false
    labels: {}
