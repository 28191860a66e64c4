{{- if .Values.agent.listeners }}
{{- $agent := .Values.agent }}
{{- $name := .Release.Name }}
{{- $it := merge (dict "part" "agent") . }}
{{- $scheme := empty .Values.server.secrets.tls | ternary "http" "https" }}
{{- $connect := dict "url" (printf "%s://%s:8002" $scheme $name) }}
{{- with .Values.server.domain }}
{{- $_ := set $connect "url" (printf "https://%s" .) }}
{{- end }}
{{- if and $agent.secrets.token $agent.tokenAudience }}
{{- fail "set only one of agent.secrets.token and agent.tokenAudience" }}
{{- end }}
{{- if or $agent.secrets.token $agent.tokenAudience }}
{{- $_ := set $connect "token-file" "/etc/pico/token" }}
{{- end }}
{{- if $agent.secrets.ca }}
{{- $_ := set $connect "tls" (dict "root-cas" "/etc/pico/ca.crt") }}
{{- end }}
{{- $config := dict "connect" $connect "listeners" $agent.listeners "log" (dict "level" "info") }}
{{- $_ := set $config "admin" (dict "bind-addr" ":8003") }}
{{- $config = toYaml (mergeOverwrite $config (deepCopy $agent.config)) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-agent
  labels: {{- include "pico.labels" $it | nindent 4 }}
data:
  agent.yaml: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-agent
  labels: {{- include "pico.labels" $it | nindent 4 }}
spec:
  replicas: {{ $agent.replicas }}
  selector:
    matchLabels: {{- include "pico.labels" $it | nindent 6 }}
  # Stop an old agent only after a new one is online, so that a wrong token causes no outage.
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  template:
    metadata:
      labels: {{- include "pico.labels" $it | nindent 8 }}
      annotations:
        checksum/config: {{ sha256sum $config }}
    spec:
      {{- include "pico.pod" $it | nindent 6 }}
      containers:
        - name: pico
          {{- include "pico.container" $it | nindent 10 }}
          args: [agent, start, --quiet, --config, /etc/pico/agent.yaml]
          ports:
            - { name: admin, containerPort: 8003 }
          readinessProbe:
            httpGet: { path: /ready, port: admin }
            periodSeconds: 2
          livenessProbe:
            httpGet: { path: /health, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
          resources: {{- toYaml $agent.resources | nindent 12 }}
          volumeMounts:
            - { name: pico, mountPath: /etc/pico, readOnly: true }
            {{- with $agent.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: pico
          projected:
            defaultMode: 0440
            sources:
              - configMap: { name: {{ $name }}-agent }
              {{- with $agent.secrets.token }}
              - secret:
                  name: {{ . }}
                  items: [{ key: token, path: token }]
              {{- end }}
              {{- with $agent.tokenAudience }}
              - serviceAccountToken: { audience: {{ quote . }}, path: token }
              {{- end }}
              {{- with $agent.secrets.ca }}
              - secret:
                  name: {{ . }}
                  items: [{ key: ca.crt, path: ca.crt }]
              {{- end }}
        {{- with $agent.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
