{{- define "leasehold.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 50 | trimSuffix "-" }}
{{- end }}

{{/* The name of everything in this release. 50 characters leave room for suffixes. */}}
{{- define "leasehold.fullname" -}}
{{- $name := include "leasehold.name" . }}
{{- if .Values.fullnameOverride }}
{{- .Values.fullnameOverride | trunc 50 | trimSuffix "-" }}
{{- else if contains $name .Release.Name }}
{{- .Release.Name | trunc 50 | trimSuffix "-" }}
{{- else }}
{{- printf "%s-%s" .Release.Name $name | trunc 50 | trimSuffix "-" }}
{{- end }}
{{- end }}

{{/* A StatefulSet cannot change its selector. */}}
{{- define "leasehold.selector" -}}
app: {{ include "leasehold.fullname" . }}
{{- end }}

{{- define "leasehold.labels" -}}
{{ include "leasehold.selector" . }}
app.kubernetes.io/name: {{ include "leasehold.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* The Secret with the values that were given here. */}}
{{- define "leasehold.has-secret" -}}
{{- if or .Values.config (and .Values.secret.value (not .Values.secret.existingSecret)) (and .Values.console.password (not .Values.console.existingSecret)) }}true{{ end }}
{{- end }}

{{/*
The settings in `config`, `extraArgs` and `extraEnv`, one KEY=VALUE per line. All have the spelling of a flag, without
its dashes. A comment in `config` keeps its #, so a pattern that is anchored at the start of a line skips it.
*/}}
{{- define "leasehold.own-settings" -}}
{{ regexReplaceAll `[ \t"']` (.Values.config | default "") "" }}
{{- range .Values.extraArgs }}
{{ trimPrefix "--" . }}
{{- end }}
{{- range .Values.extraEnv }}
{{ .name | trimPrefix "LEASEHOLD_" | lower | replace "_" "-" }}={{ .value }}
{{- end }}
{{- end }}

{{- define "leasehold.has-tls" -}}
{{- if or .Values.secret.value .Values.secret.existingSecret (include "leasehold.own-settings" . | regexMatch `(?m)^(secret-file|tls-cert)(=|$)`) }}true{{ end }}
{{- end }}

{{- define "leasehold.has-own-insecure" -}}
{{- if include "leasehold.own-settings" . | regexMatch `(?mi)^insecure(=(true|1|yes|on))?(#.*)?\r?$` }}true{{ end }}
{{- end }}

{{/* A node would reject these values too, but only after a rolling update has replaced a working pod. */}}
{{- define "leasehold.check-tls" -}}
{{- if not (or (include "leasehold.has-tls" .) .Values.insecure (include "leasehold.has-own-insecure" .)) }}
{{- fail "the nodes do not start without TLS: set secret.existingSecret to a Secret with the output of `leasehold secret`, or mount your own certificates (see docs/kubernetes.md). To run without TLS on a trusted network, or to keep an existing cluster as it is, set insecure=true" }}
{{- end }}
{{- end }}

{{- define "leasehold.peers" -}}
{{- range $ordinal := until (int .Values.replicaCount) }}
{{- if $ordinal }},{{ end }}{{ add1 $ordinal }}={{ include "leasehold.fullname" $ }}-{{ $ordinal }}.{{ include "leasehold.fullname" $ }}-nodes.{{ $.Release.Namespace }}.svc:7401
{{- end }}
{{- end }}

{{/* The name of a CronJob has at most 52 characters. */}}
{{- define "leasehold.backup-name" -}}
{{ include "leasehold.fullname" . | trunc 45 | trimSuffix "-" }}-backup
{{- end }}

{{/*
Rejects the values with which a rehearsal could affect the original. Omitting their objects instead would remove the
original's backup job and load balancer if restore.rehearsal were set on the wrong release.
*/}}
{{- define "leasehold.check-rehearsal" -}}
{{- if not .Values.restore.file }}
{{- fail "restore.rehearsal needs restore.file: the backup to restore" }}
{{- else if (.Values.backup | default dict).enabled }}
{{- fail "restore.rehearsal conflicts with backup.enabled: on shared storage, the rehearsal's backups would overwrite the original's. Rehearse in another namespace, with backup.enabled=false" }}
{{- else if or .Values.service.annotations (ne .Values.service.type "ClusterIP") }}
{{- fail "restore.rehearsal conflicts with service.type and service.annotations: the rehearsal could take over the original's address. Rehearse in another namespace, without these values" }}
{{- end }}
{{- end }}

{{/* Helm reads an unquoted number as a float, and prints one of a million or more with an exponent. */}}
{{- define "leasehold.image-tag" -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion }}
{{- if not (kindIs "float64" $tag) }}
{{- $tag }}
{{- else if and (eq (floor $tag) $tag) (lt $tag 1e15) }}
{{- int64 $tag }}
{{- else }}
{{- $tag }}
{{- end }}
{{- end }}

{{/* The rest is shared by the nodes and the backup job. */}}
{{- define "leasehold.pod-settings" -}}
{{- $assigned_ids := ternary .Values.platformAssignsIds "auto" (hasKey .Values "platformAssignsIds") }}
{{- if eq (toString $assigned_ids) "auto" }}{{ $assigned_ids = .Capabilities.APIVersions.Has "security.openshift.io/v1" }}{{ end }}
# Service link variables would begin with LEASEHOLD_, and collide with the settings.
enableServiceLinks: false
automountServiceAccountToken: false
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
{{ toYaml . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
securityContext:
  runAsNonRoot: true
  {{- if not $assigned_ids }}
  # Remove these three ids where the platform assigns them, as OpenShift does.
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "leasehold.container-settings" -}}
image: {{ .Values.image.repository }}:{{ include "leasehold.image-tag" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "leasehold.shared-mounts" -}}
{{- if or .Values.secret.value .Values.secret.existingSecret }}
- {name: secret, mountPath: /etc/leasehold/cluster, readOnly: true}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "leasehold.shared-volumes" -}}
{{- $secret := .Values.secret }}
{{- if or $secret.value $secret.existingSecret }}
- name: secret
  secret:
    secretName: {{ $secret.existingSecret | default (include "leasehold.fullname" .) }}
    defaultMode: 0440
    items:
    - {key: {{ if $secret.existingSecret }}{{ $secret.existingSecretKey }}{{ else }}secret{{ end }}, path: secret}
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}
