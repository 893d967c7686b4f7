# Settings of a Leasehold cluster: helm install leasehold deploy/kubernetes/leasehold --values my-values.yaml
# An even number of nodes tolerates no more failures than one node less.
replicaCount: 3

image:
  repository: leasehold
  # Default: the appVersion of the chart.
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
  # Default: the default class of the Kubernetes cluster. "-" stands for no class.
  storageClass: ""
  size: 8Gi

# The secret that turns on TLS for all ports: what `leasehold secret` prints, or the name of a Secret that has it.
secret:
  value: ""
  existingSecret: ""
  existingSecretKey: secret
# Connections without TLS if there is a secret: `allow` or `deny`. Default: see docs/reference/settings.md.
plaintext: ""
# Names and addresses of load balancers, for the certificate.
tlsNames: []

# The web console, at / of the HTTP port. The password allows its users to force-release locks.
console:
  password: ""
  existingSecret: ""
  existingSecretKey: password
  # Web pages of other sites that may use the HTTP port.
  origins: []

# More settings, as in deploy/leasehold.toml: tuning, Redis passwords, Dapr. Stored in a Secret.
config: ""
extraArgs: []
extraEnv: []

service:
  type: ClusterIP
  annotations: {}

networkPolicy:
  enabled: true
  # Who can connect as a client. Default: everyone.
  from: []

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# `hard`: never two nodes on one machine. `soft`: only if there is no other machine. Empty: anywhere.
podAntiAffinityPreset: hard
# Replaces the preset.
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

# Both need the Prometheus Operator.
metrics:
  serviceMonitor:
    enabled: false
    interval: 15s
    # Labels by which your Prometheus selects it.
    labels: {}
  # The rules of deploy/monitoring/alerts.yaml.
  prometheusRule:
    enabled: false
    labels: {}
