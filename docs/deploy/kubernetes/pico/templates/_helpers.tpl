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

{{- define "pico.pod" -}}
automountServiceAccountToken: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
# Otherwise Kubernetes injects Service variables such as PICO_PORT, and Pico reads PICO_*.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: { type: RuntimeDefault }
# Must exceed grace-period (1 min) plus 5 s for closing connections.
terminationGracePeriodSeconds: 75
{{- end }}
