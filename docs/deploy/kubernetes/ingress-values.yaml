# Chart values for a server behind an ingress controller, which terminates TLS. Replace example.com
# with your domain.
server:
  storage:
    enabled: true
  secrets:
    tokens: pico-tokens
  ingress:
    enabled: true
    hosts: [example.com, "*.example.com"]
    tlsSecret: pico-tls
  config:
    proxy:
      public-url: https://*.example.com
      # Agents and users' commands share the Ingress with clients.
      agents: true
      tenant-api: true
      # The addresses of the ingress controller's pods. Any pod in this network can forge the
      # address of a client.
      trusted-proxies: [10.244.0.0/16]
