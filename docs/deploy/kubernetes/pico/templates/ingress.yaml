{{- $ingress := .Values.server.ingress | default dict }}
{{- if and .Values.server.replicas $ingress.enabled }}
{{- if not $ingress.hosts }}
{{- fail "server.ingress.enabled requires server.ingress.hosts, such as [example.com, \"*.example.com\"]" }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "pico.labels" (merge (dict "part" "server") .) | nindent 4 }}
  {{- with $ingress.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with $ingress.tlsSecret }}
  tls:
    - secretName: {{ . }}
      hosts: {{ toJson $ingress.hosts }}
  {{- end }}
  rules:
    {{- range $ingress.hosts }}
    - host: {{ quote . }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: { name: {{ $.Release.Name }}, port: { name: clients } }
    {{- end }}
{{- end }}
