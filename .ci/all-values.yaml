# Chart values that enable every optional part of the templates.
imagePullSecrets: [{ name: registry }]
server:
  config: { proxy: { agents: true }, drain-delay: 15s }
  secrets: { tokens: pico-tokens, tls: pico-tls }
  service: { type: LoadBalancer, annotations: { example.com/internal: "true" } }
  tokenRules:
    proxy: &rules
      - { issuer: "https://id.example.com", audience: pico, match: { sub: ci }, endpoints: ["*"] }
    upstream: *rules
    admin: *rules
  endpointRules: [{ endpoint: shop, hosts: [shop.example.org] }]
  serviceAccountName: pico
  extraVolumes: &volumes [{ name: more, secret: { secretName: more } }]
  extraVolumeMounts: &mounts [{ name: more, mountPath: /more }]
agent:
  extraVolumes: *volumes
  extraVolumeMounts: *mounts
  listeners: [{ endpoint: shop, addr: shop:80 }]
  secrets: { token: shop-agent, ca: pico-tls }
