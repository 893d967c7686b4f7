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
secret:
  value: ""
  existingSecret: ""
  existingSecretKey: secret
# A new cluster requires access tokens from the start, also if it forms because all volumes were lost. Needs TLS.
# It still admits the secret, and the Redis passwords and Dapr tokens in `config`.
# This does not change an existing cluster: run `leasehold access require on` for that.
requireTokens: false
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
  # The volume claim for the files. To restore from it, all pods mount it, so it needs the access mode ReadWriteMany.
  # Do not give it the `app` label of the pods: a restore deletes the claims with that label.
  existingClaim: ""

# Restores the cluster from a backup if all volumes are empty. This does not change an existing cluster.
restore:
  # The name of a file in backup.existingClaim, or of a key in restore.existingSecret.
  file: ""
  existingSecret: ""
  # Restores a copy that never contacts or replaces the original cluster. Install it in another namespace.
  # It cannot be combined with backup.enabled, service.annotations, or a service.type other than ClusterIP.
  rehearsal: false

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
  # Export calls by principal. Their names become visible in /metrics, which needs no token.
  principals: false
  # This and prometheusRule need the Prometheus Operator.
  serviceMonitor:
    enabled: false
    interval: 15s
    # Labels that your Prometheus uses to select it.
    labels: {}
  # The alert rules in deploy/monitoring/alerts.yaml.
  prometheusRule:
    enabled: false
    labels: {}
