{{- $route := .Values.server.httpRoute | default dict }}
{{- if and .Values.server.replicas $route.enabled }}
{{- if not $route.parentRefs }}
{{- fail "server.httpRoute.enabled requires server.httpRoute.parentRefs, which names the Gateway" }}
{{- end }}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "pico.labels" (merge (dict "part" "server") .) | nindent 4 }}
  {{- with $route.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  parentRefs: {{- toYaml $route.parentRefs | nindent 4 }}
  {{- with $route.hostnames }}
  hostnames: {{ toJson . }}
  {{- end }}
  rules:
    - backendRefs:
        - { name: {{ .Release.Name }}, port: {{ include "pico.clientPort" . }} }
      {{- with $route.timeouts }}
      timeouts: {{ toJson . }}
      {{- end }}
{{- end }}
