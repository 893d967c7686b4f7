{{- $secret := .Values.secret }}
{{- $console := .Values.console }}
{{- $own := include "leasehold.fullname" . }}
{{- $has_secret := or $secret.value $secret.existingSecret }}
{{- $selector := include "leasehold.selector" . | fromYaml }}
{{- /* `helm upgrade --reuse-values` does not apply the defaults of values that are newer than the release. */}}
{{- $quorum_wait := ternary .Values.quorumWaitSeconds 3600 (hasKey .Values "quorumWaitSeconds") | int }}
{{- $restore := .Values.restore | default dict }}
{{- include "leasehold.check-tls" . }}
{{- if $restore.rehearsal }}{{ include "leasehold.check-rehearsal" . }}{{ end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $own }}
  namespace: {{ .Release.Namespace }}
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
      {{- include "leasehold.pod-settings" . | trim | nindent 6 }}
      # The wait of the preStop hook, plus 30 s for the shutdown.
      terminationGracePeriodSeconds: {{ add $quorum_wait 30 }}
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
      containers:
      - name: leasehold
        {{- include "leasehold.container-settings" . | trim | nindent 8 }}
        args:
        - serve
        # {{ $own }}-0 is node 1.
        - --node-id=hostname
        - --peers=$(PEERS)
        {{- if and .Values.insecure (not (include "leasehold.has-own-insecure" .)) }}
        - --insecure
        {{- end }}
        {{- /* With TLS, true is the node's default. Without TLS, the node would reject it. */}}
        {{- if and (eq (toString .Values.requireTokens) "false") (not (include "leasehold.own-settings" . | regexMatch "(?m)^bootstrap-require-tokens")) }}
        - --bootstrap-require-tokens=false
        {{- end }}
        {{- if $restore.rehearsal }}
        - {{ printf "--rehearse-from=/backups/%s" $restore.file | quote }}
        {{- end }}
        # For nodes that you add later.
        - --join
        - --data-dir=/var/lib/leasehold
        # [::] covers IPv4 and IPv6. On a machine without IPv6, the node uses 0.0.0.0.
        - --listen=[::]:7400
        - --peer-listen=[::]:7401
        - --http-listen=[::]:7402
        - --redis-listen=[::]:7403
        {{- if .Values.sentinelPort }}
        - --redis-sentinel-listen=[::]:{{ .Values.sentinelPort }}
        {{- end }}
        {{- /* A default store would conflict with the user's own Dapr settings. */}}
        {{- if not (list .Values.config .Values.extraArgs .Values.extraEnv | toJson | lower | contains "dapr") }}
        - --dapr-store=lockstore
        {{- end }}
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
        {{- if .Values.metrics.principals }}
        - --metrics-principals
        {{- end }}
        {{- with .Values.extraArgs }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        env:
        {{- /* NAMESPACE and NODES are for extraArgs. */}}
        - name: NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
        - {name: NODES, value: {{ $own }}-nodes.$(NAMESPACE).svc}
        - name: PEERS
          valueFrom: {configMapKeyRef: {name: {{ $own }}-members, key: peers}}
        {{- /* A variable, because the image may be older than the chart, and would reject the flag. */}}
        - {name: LEASEHOLD_CLUSTER_SIZE_FILE, value: /etc/leasehold/members/size}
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
        {{- if .Values.sentinelPort }}
        - {name: sentinel, containerPort: {{ .Values.sentinelPort }}}
        {{- end }}
        {{- if $quorum_wait }}
        # A rolling update deletes a pod even if another one is down, and ignores the disruption budget.
        # This keeps the node running for as long as the quorum needs it.
        lifecycle:
          preStop:
            exec:
              command: [leasehold, cluster, can-stop, "--endpoints=127.0.0.1:7400", --wait={{ $quorum_wait }}s]
        {{- end }}
        # /livez does not depend on other nodes: a node that waits for them must not be restarted.
        startupProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 300, terminationGracePeriodSeconds: 30}
        livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6, terminationGracePeriodSeconds: 30}
        # A rolling update continues with the next node once this one is a member and has caught up.
        readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2, timeoutSeconds: 5}
        resources:
          {{- toYaml .Values.resources | nindent 10 }}
        volumeMounts:
        - {name: data, mountPath: /var/lib/leasehold}
        - {name: members, mountPath: /etc/leasehold/members, readOnly: true}
        {{- if .Values.config }}
        - {name: config, mountPath: /etc/leasehold/leasehold.toml, subPath: leasehold.toml, readOnly: true}
        {{- end }}
        {{- if $restore.rehearsal }}
        - {name: backups, mountPath: /backups, readOnly: true}
        {{- end }}
        {{- with include "leasehold.shared-mounts" . | trim }}
        {{- . | nindent 8 }}
        {{- end }}
      volumes:
      - name: members
        configMap: {name: {{ $own }}-members}
      {{- if .Values.config }}
      - name: config
        secret:
          secretName: {{ $own }}
          defaultMode: 0440
      {{- end }}
      {{- if $restore.rehearsal }}
      - name: backups
        {{- if $restore.existingSecret }}
        # Optional, so that the pods of the rehearsal also start after the Secret is deleted.
        secret: {secretName: {{ $restore.existingSecret }}, defaultMode: 0440, optional: true}
        {{- else }}
        {{- $claim := required "restore.file needs the place of that file: set backup.existingClaim or restore.existingSecret" (.Values.backup | default dict).existingClaim }}
        persistentVolumeClaim: {claimName: {{ $claim }}, readOnly: true}
        {{- end }}
      {{- end }}
      {{- with include "leasehold.shared-volumes" . | trim }}
      {{- . | nindent 6 }}
      {{- end }}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .Values.persistence.storageClass }}
      storageClassName: {{ if eq . "-" }}""{{ else }}{{ . }}{{ end }}
      {{- end }}
      resources: {requests: {storage: {{ .Values.persistence.size }}}}
