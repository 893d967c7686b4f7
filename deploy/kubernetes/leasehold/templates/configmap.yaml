# The size is not part of the pod template, so that scaling restarts no pod. A pod reads `peers` when it starts, and
# follows `size` while it runs: it removes the nodes that a scale-down has stopped. Change both with `replicas`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "leasehold.fullname" . }}-members
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "leasehold.labels" . | nindent 4 }}
data:
  size: {{ .Values.replicaCount | quote }}
  peers: {{ include "leasehold.peers" . }}
