# Written by helm from the chart beside it: see README.md.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pico-server
  labels:
    app.kubernetes.io/name: pico-server
    app.kubernetes.io/instance: pico
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: pico-server
      app.kubernetes.io/instance: pico
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: pico-server
  labels:
    app.kubernetes.io/name: pico-server
    app.kubernetes.io/instance: pico
data:
  server.yaml: |
    admin:
      bind-addr: :8003
    cluster:
      join:
      - pico-nodes:8004
      keys-file: /etc/pico/cluster.keys
    gossip:
      bind-addr: :8004
---
# The Service for clients and agents. It routes only to ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: pico
  labels:
    app.kubernetes.io/name: pico-server
    app.kubernetes.io/instance: pico
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: pico-server
    app.kubernetes.io/instance: pico
  ports:
    - { name: clients, port: 80, targetPort: clients }
    - { name: agents, port: 8002, targetPort: agents }
---
# The headless Service for node discovery. A node becomes ready only after it has tried to join the
# cluster. Without publishNotReadyAddresses, nodes that start together would not find each other.
apiVersion: v1
kind: Service
metadata:
  name: pico-nodes
  labels:
    app.kubernetes.io/name: pico-server
    app.kubernetes.io/instance: pico
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: pico-server
    app.kubernetes.io/instance: pico
  ports:
    - { name: gossip, port: 8004, protocol: TCP }
    - { name: gossip-udp, port: 8004, protocol: UDP }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: pico-server
  labels:
    app.kubernetes.io/name: pico-server
    app.kubernetes.io/instance: pico
spec:
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: pico-server
      app.kubernetes.io/instance: pico
  # Replace one node at a time, and give agents time to rebalance in between.
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  minReadySeconds: 10
  template:
    metadata:
      labels:
        app.kubernetes.io/name: pico-server
        app.kubernetes.io/instance: pico
      annotations:
        checksum/config: 7a5d57681d9a0f30c0cd62f486282ee21679b2aeb00c0cdd91a83f6c5730bcaa
        prometheus.io/scrape: "true"
        prometheus.io/port: "8003"
    spec:
      automountServiceAccountToken: false
      imagePullSecrets: []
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
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: pico-server
              app.kubernetes.io/instance: pico
      containers:
        - name: pico
          image: registry.example.com/pico:0.1.0
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          args: [server, --config, /etc/pico/server.yaml]
          env:
            - name: PICO_CLUSTER_NODE_ID
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
          ports:
            - { name: clients, containerPort: 8001 }
            - { name: agents, containerPort: 8002 }
            - { name: admin, containerPort: 8003 }
            - { name: gossip, containerPort: 8004 }
            - { name: gossip-udp, containerPort: 8004, protocol: UDP }
          readinessProbe:
            httpGet: { path: /ready, port: admin }
            periodSeconds: 2
            failureThreshold: 1
          livenessProbe:
            httpGet: { path: /health, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 100m
              memory: 64Mi
          volumeMounts:
            - { name: pico, mountPath: /etc/pico, readOnly: true }
      volumes:
        # Changes to the mounted Secrets take effect within a minute or two, without a restart.
        - name: pico
          projected:
            defaultMode: 0440
            sources:
              - configMap: { name: pico-server }
              - secret:
                  name: pico-cluster
                  items: [{ key: keys, path: cluster.keys }]
