# An application with a Pico agent as a sidecar. Clients reach it as the endpoint `shop`, so it needs
# no Service or Ingress.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  replicas: 2
  selector:
    matchLabels: { app: shop }
  template:
    metadata:
      labels: { app: shop }
    spec:
      # Otherwise Kubernetes injects Service variables such as PICO_PORT, and Pico reads PICO_*.
      enableServiceLinks: false
      securityContext: { fsGroup: 65532 }
      # Must exceed the agent's grace-period (1 min) plus 5 s for closing connections.
      terminationGracePeriodSeconds: 75
      containers:
        - name: shop
          image: registry.example.com/shop:1
          ports:
            - containerPort: 3000
          lifecycle:
            # Kubernetes stops all containers at once. The agent then accepts no new requests, but
            # needs the application for those in flight. Sleep as long as the slowest request takes.
            preStop:
              sleep: { seconds: 10 }
        - name: pico
          image: registry.example.com/pico:0.2.0
          args:
            - agent
            - http
            - shop
            - "3000"
            - --public
            - --quiet
            - --log.level=info
            - --connect.url=https://tunnel.example.com
            - --connect.token-file=/etc/pico/token
            - --admin.bind-addr=:8003
          # A rolling update proceeds only when the new pod's agent is online.
          ports:
            - { name: admin, containerPort: 8003 }
          readinessProbe:
            httpGet: { path: /ready, port: admin }
            periodSeconds: 2
          livenessProbe:
            httpGet: { path: /health, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
            seccompProfile: { type: RuntimeDefault }
          resources:
            requests: { cpu: 50m, memory: 32Mi }
          volumeMounts:
            - { name: token, mountPath: /etc/pico, readOnly: true }
      volumes:
        # kubectl create secret generic shop-agent --from-file=token=shop.token
        - name: token
          secret: { secretName: shop-agent, defaultMode: 0440 }
