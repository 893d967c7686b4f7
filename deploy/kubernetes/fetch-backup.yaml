# A temporary pod from which to read the chart's backups, because Leasehold's image has neither `cat` nor `tar`.
# docs/kubernetes.md has the commands. Set `claimName` to the chart's backup.existingClaim.
# Only the user of the backup job can read the files. Where the platform assigns user ids, remove `runAsUser`.
apiVersion: v1
kind: Pod
metadata: {name: fetch}
spec:
  securityContext: {runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
  containers:
  - name: fetch
    image: busybox:1.37
    command: [sleep, 1h]
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
    volumeMounts: [{name: backups, mountPath: /backups}]
  volumes: [{name: backups, persistentVolumeClaim: {claimName: backups}}]
