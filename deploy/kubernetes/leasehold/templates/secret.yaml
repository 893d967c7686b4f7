{{- if include "leasehold.has-secret" . }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "leasehold.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "leasehold.labels" . | nindent 4 }}
stringData:
  {{- if not .Values.secret.existingSecret }}
  {{- with .Values.secret.value }}
  secret: {{ quote . }}
  {{- end }}
  {{- end }}
  {{- if not .Values.console.existingSecret }}
  {{- with .Values.console.password }}
  console-password: {{ quote . }}
  {{- end }}
  {{- end }}
  {{- with .Values.config }}
  leasehold.toml: {{ quote . }}
  {{- end }}
{{- end }}
