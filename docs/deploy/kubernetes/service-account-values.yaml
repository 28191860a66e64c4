# Chart values with which agents authenticate with their Kubernetes service accounts. The account
# `web` in the namespace `shop-a` may register the endpoint `web.shop-a`.
server:
  storage:
    enabled: true
  automountServiceAccountToken: true
  tokenRules:
    upstream:
      # To find your cluster's issuer: kubectl get --raw /.well-known/openid-configuration
      - issuer: https://kubernetes.default.svc.cluster.local
        audience: pico
        keys: https://kubernetes.default.svc/openid/v1/jwks
        keys-ca: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
        keys-token-file: /var/run/secrets/kubernetes.io/serviceaccount/token
        match: { /kubernetes.io/namespace: "shop-*" }
        endpoints: ["{/kubernetes.io/serviceaccount/name}.{/kubernetes.io/namespace}"]
agent:
  serviceAccountName: web
  tokenAudience: pico
  listeners:
    - endpoint: web.shop-a
      addr: web.shop-a.svc:80
      access: { public: true }
