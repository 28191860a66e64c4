# Traefik as a load balancer for two Pico nodes. Clients connect to https://<endpoint>.example.com,
# and agents to https://tunnel.example.com. Settings that are not shown are up to you.

entryPoints:
  https:
    address: :443
    transport:
      respondingTimeouts:
        readTimeout: 0                      # the default of 60 s aborts long uploads
        writeTimeout: 0
        idleTimeout: 180s

providers:
  file:
    filename: /etc/traefik/routes.yaml
