# Every value that is empty or off by default, for tests/scripts/check/chart.
replicaCount: 5
image: {repository: registry.example.org/leasehold, tag: 1.2.3, pullPolicy: Always}
imagePullSecrets: [{name: registry}]
fullnameOverride: shop-locks
persistence: {storageClass: fast, size: 20Gi}
# tests/scripts/check/chart replaces it by a real one.
secret: {value: a secret}
requireTokens: false
plaintext: allow
tlsNames: [locks.example.org, 10.0.0.9]
console: {password: not a secret, origins: ["https://ops.example.org"]}
config: |
  [tuning]
  heartbeat = "200ms"
  election-min = "400ms"
  election-max = "800ms"
  [[redis.passwords]]
  password = "not a secret"
sentinelPort: 26379
extraArgs: [--log-format=json]
extraEnv: [{name: LEASEHOLD_LOG, value: "warn,audit=info"}]
extraVolumes: [{name: passwords, secret: {secretName: passwords}}]
extraVolumeMounts: [{name: passwords, mountPath: /passwords, readOnly: true}]
backup: {enabled: true, schedule: "0 * * * *", existingClaim: backups}
service: {type: LoadBalancer, annotations: {example.org/internal: "true"}}
networkPolicy: {from: [{namespaceSelector: {matchLabels: {team: shop}}}]}
podDisruptionBudget: {maxUnavailable: 2}
quorumWaitSeconds: 1000000
platformAssignsIds: true
podAntiAffinityPreset: soft
nodeSelector: {disk: fast}
tolerations: [{key: dedicated, operator: Exists}]
topologySpreadConstraints: []
priorityClassName: important
podAnnotations: {example.org/team: shop}
podLabels: {team: shop}
metrics:
  principals: true
  serviceMonitor: {enabled: true, existingSecret: prometheus, labels: {release: prometheus}}
  prometheusRule: {enabled: true, labels: {release: prometheus}}
