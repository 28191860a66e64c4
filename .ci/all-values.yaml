# Chart values that enable every optional part of the templates.
imagePullSecrets: [{ name: registry }]
server:
  config: { proxy: { agents: true }, drain-delay: 15s }
  secrets: { tokens: pico-tokens, tls: pico-tls }
  service: { type: LoadBalancer, annotations: { example.com/internal: "true" } }
agent:
  listeners: [{ endpoint: shop, addr: shop:80 }]
  secrets: { token: shop-agent, ca: pico-tls }
