{{- if .Values.server.replicas }}
{{- include "pico.checkAgentPorts" . }}
{{- $service := .Values.server.service }}
{{- $it := merge (dict "part" "server") . }}
{{- with include "pico.unpatchablePorts" . }}
{{- /* An upgrade with unchanged settings loses no port, so NOTES.txt only warns about it. */}}
{{- $installed := lookup "v1" "ConfigMap" $.Release.Namespace (printf "%s-server" $.Release.Name) }}
{{- $old := dig "data" "server.yaml" "" $installed | fromYaml | include "pico.portSettings" }}
{{- if ne $old (include "pico.serverConfig" $ | fromYaml | include "pico.portSettings") }}
{{- fail (include "pico.forceAdvice" (dict "ports" . "helm" $.Capabilities.HelmVersion.Version "revision" $.Release.Revision)) }}
{{- end }}
{{- end }}
# The Service for clients and agents. It routes only to ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "pico.labels" $it | nindent 4 }}
  {{- with $service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type }}
  {{- if has (toString $service.type) (list "LoadBalancer" "NodePort") }}
  # With Cluster, kube-proxy would replace the addresses of clients.
  externalTrafficPolicy: {{ $service.externalTrafficPolicy | default "Local" }}
  {{- end }}
  {{- if and (eq (toString $service.type) "LoadBalancer") $service.loadBalancerClass }}
  loadBalancerClass: {{ $service.loadBalancerClass }}
  {{- end }}
  selector: {{- include "pico.labels" $it | nindent 4 }}
  ports: {{- include "pico.servicePorts" . | trim | nindent 4 }}
{{- end }}
