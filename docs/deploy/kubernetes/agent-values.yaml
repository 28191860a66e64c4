# Chart values that install only an agent, which exposes services in this Kubernetes cluster through
# a remote Pico server. agent.yaml is rendered from these values.
server:
  replicas: 0
agent:
  listeners:
    - endpoint: shop
      addr: shop.default.svc:80
      access: { public: true }
    - endpoint: wiki
      addr: wiki.default.svc:8080
      access: { public: true }
  config:
    connect:
      url: https://tunnel.example.com
  secrets:
    token: pico-agent
