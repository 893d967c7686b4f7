{{- $secret := .Values.secret }}
{{- $console := .Values.console }}
{{- $own := include "leasehold.fullname" . }}
{{- $has_secret := or $secret.value $secret.existingSecret }}
{{- $selector := include "leasehold.selector" . | fromYaml }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $own }}
  labels:
    {{- include "leasehold.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: {{ $own }}-nodes
  # An ordered start would hang: the first node cannot become ready without a second one.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "leasehold.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- if or (include "leasehold.has-secret" .) .Values.podAnnotations }}
      annotations:
        {{- if include "leasehold.has-secret" . }}
        # Nodes read their settings only at startup.
        checksum/secret: {{ include (print $.Template.BasePath "/secret.yaml") . | sha256sum }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
    spec:
      # Service link variables would begin with LEASEHOLD_, and collide with the settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
      {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      {{- if .Values.affinity }}
      affinity:
        {{- toYaml .Values.affinity | nindent 8 }}
      {{- else if eq .Values.podAntiAffinityPreset "hard" }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                {{- toYaml $selector | nindent 16 }}
      {{- else if eq .Values.podAntiAffinityPreset "soft" }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- toYaml $selector | nindent 18 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
      {{- range . }}
      - {{ merge (dict) . (dict "labelSelector" (dict "matchLabels" $selector)) | toYaml | nindent 8 | trim }}
      {{- end }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
      {{- toYaml . | nindent 6 }}
      {{- end }}
      containers:
      - name: leasehold
        image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        args:
        - serve
        # {{ $own }}-0 is node 1.
        - --node-id=hostname
        - --peers={{ include "leasehold.peers" . }}
        - --bootstrap
        # For nodes that you add later.
        - --join
        - --data-dir=/var/lib/leasehold
        - --listen=0.0.0.0:7400
        - --peer-listen=0.0.0.0:7401
        - --http-listen=0.0.0.0:7402
        - --redis-listen=0.0.0.0:7403
        {{- if .Values.config }}
        - --config=/etc/leasehold/leasehold.toml
        {{- end }}
        {{- with .Values.plaintext }}
        - --plaintext={{ . }}
        {{- end }}
        {{- with .Values.tlsNames }}
        - --tls-names={{ join "," . }}
        {{- end }}
        {{- with $console.origins }}
        - --http-origins={{ join "," . }}
        {{- end }}
        {{- with .Values.extraArgs }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        env:
        - name: NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
        - {name: NODES, value: {{ $own }}-nodes.$(NAMESPACE).svc}
        {{- if $has_secret }}
        # Also read by `leasehold` when it runs in this container.
        - {name: LEASEHOLD_SECRET_FILE, value: /etc/leasehold/cluster/secret}
        {{- end }}
        {{- if or $console.password $console.existingSecret }}
        - name: LEASEHOLD_CONSOLE_PASSWORD
          valueFrom:
            secretKeyRef:
              name: {{ $console.existingSecret | default $own }}
              key: {{ if $console.existingSecret }}{{ $console.existingSecretKey }}{{ else }}console-password{{ end }}
        {{- end }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        ports:
        - {name: grpc, containerPort: 7400}
        - {name: peer, containerPort: 7401}
        - {name: http, containerPort: 7402}
        - {name: redis, containerPort: 7403}
        # /livez does not depend on other nodes: a node that waits for them must not be restarted.
        startupProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 300}
        livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
        # A rolling update continues with the next node once this one is a member and has caught up.
        readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2, timeoutSeconds: 5}
        resources:
          {{- toYaml .Values.resources | nindent 10 }}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: data, mountPath: /var/lib/leasehold}
        {{- if $has_secret }}
        - {name: secret, mountPath: /etc/leasehold/cluster, readOnly: true}
        {{- end }}
        {{- if .Values.config }}
        - {name: config, mountPath: /etc/leasehold/leasehold.toml, subPath: leasehold.toml, readOnly: true}
        {{- end }}
      {{- if or $has_secret .Values.config }}
      volumes:
      {{- if $has_secret }}
      - name: secret
        secret:
          secretName: {{ $secret.existingSecret | default $own }}
          defaultMode: 0440
          items:
          - {key: {{ if $secret.existingSecret }}{{ $secret.existingSecretKey }}{{ else }}secret{{ end }}, path: secret}
      {{- end }}
      {{- if .Values.config }}
      - name: config
        secret:
          secretName: {{ $own }}
          defaultMode: 0440
      {{- end }}
      {{- end }}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .Values.persistence.storageClass }}
      storageClassName: {{ if eq . "-" }}""{{ else }}{{ . }}{{ end }}
      {{- end }}
      resources: {requests: {storage: {{ .Values.persistence.size }}}}
