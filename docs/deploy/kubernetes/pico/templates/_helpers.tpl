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
{{- $values := get .Values .part -}}
automountServiceAccountToken: {{ $values.automountServiceAccountToken | default false }}
{{- with $values.serviceAccountName }}
serviceAccountName: {{ . }}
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
# Must exceed grace-period (1 min) plus 5 s for closing connections.
terminationGracePeriodSeconds: 75
{{- end }}

{{/*
The default for cluster.name. Pod addresses are reused, so two releases with the same name and keys
could merge. A new installation therefore gets a name of its own. An existing installation keeps its
name, because nodes with different names ignore each other during a rolling update.

Without access to the API server, as in `helm template`, every lookup is empty. The installation may
then exist already, so it gets the name that nodes use by default.
*/}}
{{- define "pico.clusterName" -}}
{{- $namespace := .Release.Namespace }}
{{- $installed := lookup "v1" "ConfigMap" $namespace (printf "%s-server" .Release.Name) }}
{{- if $installed }}
{{- dig "data" "server.yaml" "" $installed | fromYaml | dig "cluster" "name" "pico" }}
{{- else if and .Release.IsInstall (lookup "v1" "ConfigMap" $namespace "") }}
{{- $name := printf "%s.%s" .Release.Name $namespace }}
{{- gt (len $name) 64 | ternary (printf "%s-%s" (trunc 55 $name) (sha256sum $name | trunc 8)) $name }}
{{- else }}
{{- "pico" }}
{{- end }}
{{- end }}
