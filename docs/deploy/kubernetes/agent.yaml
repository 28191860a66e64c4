# Written by helm from the chart beside it: see README.md.
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: pico-agent
  labels:
    app.kubernetes.io/name: pico-agent
    app.kubernetes.io/instance: pico
data:
  agent.yaml: |
    connect:
      token-file: /etc/pico/token
      url: https://tunnel.example.com
    listeners:
    - addr: shop.default.svc:80
      endpoint: shop
    - addr: wiki.default.svc:8080
      endpoint: wiki
    log:
      level: info
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: pico-agent
  labels:
    app.kubernetes.io/name: pico-agent
    app.kubernetes.io/instance: pico
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: pico-agent
      app.kubernetes.io/instance: pico
  template:
    metadata:
      labels:
        app.kubernetes.io/name: pico-agent
        app.kubernetes.io/instance: pico
      annotations:
        checksum/config: 971f9b32ac1eb23bd1cea84e195fb7b08c7d01ef9c86426334ffd3569c6f3565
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
      containers:
        - name: pico
          image: registry.example.com/pico:0.1.0
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          args: [agent, start, --quiet, --config, /etc/pico/agent.yaml]
          resources:
            requests:
              cpu: 50m
              memory: 32Mi
          volumeMounts:
            - { name: pico, mountPath: /etc/pico, readOnly: true }
      volumes:
        - name: pico
          projected:
            defaultMode: 0440
            sources:
              - configMap: { name: pico-agent }
              - secret:
                  name: pico-agent
                  items: [{ key: token, path: token }]
