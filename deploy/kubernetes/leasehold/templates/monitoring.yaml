{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "leasehold.fullname" $ }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "leasehold.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "leasehold.selector" $ | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
  - port: http
    interval: {{ .interval }}
    {{- with .existingSecret }}
    {{- if not (include "leasehold.has-tls" $) }}
    {{- fail "metrics.serviceMonitor.existingSecret needs TLS: set secret.existingSecret, or clear this value" }}
    {{- end }}
    scheme: https
    authorization: {credentials: {name: {{ quote . }}, key: token}}
    # Prometheus connects to the address of each pod, which is in no certificate.
    tlsConfig:
      ca: {secret: {name: {{ quote . }}, key: ca.pem}}
      serverName: {{ include "leasehold.fullname" $ }}.{{ $.Release.Namespace }}.svc
    {{- end }}
    # Keeps a lock's namespace in the `namespace` label, which would otherwise be the pod's.
    # `honorLabels` would also rename the `exported_namespace` label of leasehold_limit_use_ratio.
    metricRelabelings:
    - {sourceLabels: [__name__, exported_namespace], regex: "leasehold_(?:namespace|tracked)_[a-z_]+;(.+)", targetLabel: namespace}
    # The labels that the alert rules and the dashboard expect.
    relabelings:
    - {targetLabel: job, replacement: leasehold}
    - {targetLabel: cluster, replacement: {{ $.Release.Namespace }}/{{ include "leasehold.fullname" $ }}}
    - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- end }}
{{- end }}
---
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "leasehold.fullname" $ }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "leasehold.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $rules := $.Files.Get "alerts.yaml" }}
  {{- if $.Values.metrics.serviceMonitor.enabled }}
  {{- /* The cluster label is known, so the pods of another release cannot hide the absence of these. */}}
  {{- $absent := printf `absent_over_time(up{job="leasehold",cluster="%s/%s"}` $.Release.Namespace (include "leasehold.fullname" $) }}
  {{- $rules = replace `absent_over_time(up{job="leasehold"}` $absent $rules }}
  {{- end }}
  {{- $rules | nindent 2 }}
{{- end }}
{{- end }}
