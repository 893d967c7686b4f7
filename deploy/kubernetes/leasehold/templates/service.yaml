apiVersion: v1
kind: Service
metadata:
  name: {{ include "leasehold.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "leasehold.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if ne .Values.service.type "ClusterIP" }}
  type: {{ .Values.service.type }}
  {{- end }}
  selector:
    {{- include "leasehold.selector" . | nindent 4 }}
  ports:
  - {name: grpc, port: 7400}
  - {name: http, port: 7402}
  - {name: redis, port: 7403}
  {{- if .Values.sentinelPort }}
  - {name: sentinel, port: {{ .Values.sentinelPort }}}
  {{- end }}
---
# DNS names for peer discovery. Nodes need them before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "leasehold.fullname" . }}-nodes
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "leasehold.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "leasehold.selector" . | nindent 4 }}
  ports:
  - {name: peer, port: 7401}
  - {name: http, port: 7402}
