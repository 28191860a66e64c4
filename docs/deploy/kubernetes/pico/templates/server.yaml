{{- if .Values.server.replicas }}
{{- $server := .Values.server }}
{{- $name := .Release.Name }}
{{- $it := merge (dict "part" "server") . }}
{{- $config := include "pico.serverConfig" . }}
{{- $persistent := include "pico.isPersistent" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-server
  labels: {{- include "pico.labels" $it | nindent 4 }}
data:
  server.yaml: |
    {{- $config | nindent 4 }}
  {{- with $server.endpointRules }}
  endpoints.yaml: |
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- range $port, $rules := $server.tokenRules }}
  {{- if $rules }}
  {{ $port }}-rules.yaml: |
    {{- toYaml $rules | nindent 4 }}
  {{- end }}
  {{- end }}
---
# The headless Service for node discovery. A node becomes ready only after it has tried to join the
# cluster. Without publishNotReadyAddresses, nodes that start together would not find each other.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "pico.labels" $it | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "pico.labels" $it | nindent 4 }}
  ports:
    - { name: gossip, port: 8004, protocol: TCP }
    - { name: gossip-udp, port: 8004, protocol: UDP }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-server
  labels: {{- include "pico.labels" $it | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "pico.labels" $it | nindent 6 }}
---
apiVersion: apps/v1
kind: {{ if $persistent }}StatefulSet{{ else }}Deployment{{ end }}
metadata:
  name: {{ $name }}-server
  labels: {{- include "pico.labels" $it | nindent 4 }}
spec:
  replicas: {{ $server.replicas }}
  selector:
    matchLabels: {{- include "pico.labels" $it | nindent 6 }}
  {{- if $persistent }}
  serviceName: {{ $name }}-nodes
  podManagementPolicy: Parallel
  # These volumes keep revocations, tenants and certificates when all nodes restart.
  volumeClaimTemplates:
    - metadata: { name: state }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ $server.storage.size }} } }
        {{- with $server.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
  {{- else }}
  # Replace one node at a time, and give agents time to rebalance in between.
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  {{- end }}
  minReadySeconds: 10
  template:
    metadata:
      {{- $annotations := dict "prometheus.io/scrape" "true" "prometheus.io/port" "8003" }}
      {{- include "pico.podMetadata" (merge (dict "config" $config "annotations" $annotations) $it) | nindent 6 }}
    spec:
      {{- $ports := include "pico.endpointPorts" (fromYaml $config) | fromYamlArray }}
      {{- include "pico.pod" (merge (dict "ports" $ports) $it) | nindent 6 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "pico.labels" $it | nindent 14 }}
      containers:
        - name: pico
          {{- include "pico.container" $it | nindent 10 }}
          args: [server, --config, /etc/pico/server.yaml]
          env:
            - name: PICO_CLUSTER_NODE_ID
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            {{- if not (include "pico.hasOwnAdminAccess" .) }}
            # The admin port is open for the probes and Prometheus, which need no status.
            - { name: PICO_ADMIN_REMOTE_STATUS, value: "false" }
            {{- end }}
          ports:
            - { name: clients, containerPort: 8001 }
            - { name: agents, containerPort: 8002 }
            - { name: admin, containerPort: 8003 }
            - { name: gossip, containerPort: 8004 }
            - { name: gossip-udp, containerPort: 8004, protocol: UDP }
            {{- if $server.domain }}
            - { name: redirect, containerPort: 8080 }
            - { name: dns, containerPort: 8053 }
            - { name: dns-udp, containerPort: 8053, protocol: UDP }
            {{- end }}
          readinessProbe:
            httpGet: { path: /ready, port: admin }
            periodSeconds: 2
            failureThreshold: 1
          livenessProbe:
            httpGet: { path: /health, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
          resources: {{- toYaml $server.resources | nindent 12 }}
          volumeMounts:
            - { name: pico, mountPath: /etc/pico, readOnly: true }
            {{- if $persistent }}
            - { name: state, mountPath: /var/lib/pico }
            {{- end }}
            {{- with $server.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        # Changes to the Secrets and rules take effect within a minute or two, without a restart.
        - name: pico
          projected:
            defaultMode: 0440
            sources:
              - configMap: { name: {{ $name }}-server }
              - secret:
                  name: {{ $server.secrets.cluster }}
                  items: [{ key: keys, path: cluster.keys }]
              {{- with $server.secrets.tokens }}
              - secret:
                  name: {{ . }}
                  items: [{ key: keys, path: tokens.keys }]
              {{- end }}
              {{- with $server.secrets.tls }}
              - secret:
                  name: {{ . }}
                  items: [{ key: tls.crt, path: tls.crt }, { key: tls.key, path: tls.key }]
              {{- end }}
        {{- with $server.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
