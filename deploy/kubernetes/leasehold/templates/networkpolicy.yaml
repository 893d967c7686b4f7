{{- if .Values.networkPolicy.enabled }}
# Unless the cluster has a secret (docs/security.md), anyone who reaches the peer port can write to the log.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "leasehold.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "leasehold.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "leasehold.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
  - ports: [{port: 7400}, {port: 7402}, {port: 7403}{{ with .Values.sentinelPort }}, {port: {{ . }}}{{ end }}]
    {{- with .Values.networkPolicy.from }}
    from:
    {{- toYaml . | nindent 4 }}
    {{- if ($.Values.backup | default dict).enabled }}
    - podSelector: {matchLabels: {app: {{ include "leasehold.backup-name" $ }}}}
    {{- end }}
    {{- end }}
  - ports: [{port: 7401}]
    from:
    - podSelector:
        matchLabels:
          {{- include "leasehold.selector" . | nindent 10 }}
{{- end }}
