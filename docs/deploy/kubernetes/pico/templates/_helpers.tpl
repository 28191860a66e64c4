{{- define "pico.labels" -}}
app.kubernetes.io/name: pico-{{ .part }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* Image and security context for server and agent containers, which need only network access. */}}
{{- define "pico.container" -}}
image: {{ .Values.image }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* A pod's labels and annotations. The checksum of .config replaces the pods when it changes. */}}
{{- define "pico.podMetadata" -}}
{{- $values := get .Values .part -}}
{{- $labels := merge (include "pico.labels" . | fromYaml) ($values.podLabels | default dict) -}}
{{- $checksum := dict "checksum/config" (sha256sum .config) -}}
{{- $annotations := merge $checksum ($values.podAnnotations | default dict) (.annotations | default dict) -}}
labels: {{- toYaml $labels | nindent 2 }}
annotations: {{- toYaml $annotations | nindent 2 }}
{{- end }}

{{/* The common part of a pod's specification. .ports is a result of pico.endpointPorts. */}}
{{- define "pico.pod" -}}
{{- $values := get .Values .part -}}
automountServiceAccountToken: {{ $values.automountServiceAccountToken | default false }}
{{- with $values.serviceAccountName }}
serviceAccountName: {{ . }}
{{- end }}
{{- with $values.affinity }}
affinity: {{- toYaml . | nindent 2 }}
{{- end }}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
# Otherwise Kubernetes injects Service variables such as PICO_PORT, and Pico reads PICO_*.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: { type: RuntimeDefault }
  {{- $lowest := 65535 }}
  {{- range .ports }}
  {{- $lowest = min $lowest (int .port) }}
  {{- end }}
  {{- if lt $lowest 1024 }}
  # Lets an unprivileged user listen on ports below 1024. Restricted Pod Security permits this.
  sysctls: [{ name: net.ipv4.ip_unprivileged_port_start, value: "0" }]
  {{- end }}
# Must exceed grace-period (1 min) plus 5 s for closing connections.
terminationGracePeriodSeconds: 75
{{- end }}
