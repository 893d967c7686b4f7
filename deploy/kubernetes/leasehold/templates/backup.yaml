{{- $backup := .Values.backup | default dict }}
{{- if $backup.enabled }}
{{- $own := include "leasehold.fullname" . }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "leasehold.backup-name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "leasehold.labels" . | nindent 4 }}
spec:
  schedule: {{ $backup.schedule | default "17 3 * * *" | quote }}
  # `kubectl get jobs` is the list of recent backups.
  successfulJobsHistoryLimit: 30
  jobTemplate:
    spec:
      # A pod that cannot start would otherwise wait forever, and never count as failed.
      activeDeadlineSeconds: 1800
      template:
        metadata:
          labels:
            # The Services and the disruption budget must not select this pod.
            app: {{ include "leasehold.backup-name" . }}
        spec:
          restartPolicy: OnFailure
          {{- include "leasehold.pod-settings" . | trim | nindent 10 }}
          containers:
          - name: backup
            {{- include "leasehold.container-settings" . | trim | nindent 12 }}
            # Each job has its own file, so the backup of a cluster that was initialized by mistake replaces no other.
            args: [cluster, backup, "--endpoints={{ $own }}.{{ .Release.Namespace }}.svc:7400", --timeout=1m, "--file=/backups/$(JOB).backup"]
            env:
            - name: JOB
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['job-name']"}}
            {{- if or .Values.secret.value .Values.secret.existingSecret }}
            - {name: LEASEHOLD_SECRET_FILE, value: /etc/leasehold/cluster/secret}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
            resources: {requests: {cpu: 50m, memory: 128Mi}, limits: {memory: 128Mi}}
            volumeMounts:
            - {name: backups, mountPath: /backups}
            {{- with include "leasehold.shared-mounts" . | trim }}
            {{- . | nindent 12 }}
            {{- end }}
          volumes:
          - name: backups
            persistentVolumeClaim: {claimName: {{ required "backup.enabled needs backup.existingClaim: the name of a volume claim for the files" $backup.existingClaim }}}
          {{- with include "leasehold.shared-volumes" . | trim }}
          {{- . | nindent 10 }}
          {{- end }}
{{- end }}
