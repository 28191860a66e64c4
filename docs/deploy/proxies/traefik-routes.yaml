# Traefik's dynamic configuration. Install it as /etc/traefik/routes.yaml.

tls:
  certificates:
    - certFile: /etc/traefik/example.com.pem
      keyFile: /etc/traefik/example.com.key

http:
  routers:
    clients:
      rule: HostRegexp(`^.+\.example\.com$`)
      priority: 1
      service: clients
      middlewares: [only-what-is-seen, other-node]
      tls: {}
    # Traefik repeats these requests if a reused connection breaks, so they get a new connection.
    once:
      rule: >-
        HostRegexp(`^.+\.example\.com$`) && (Method(`TRACE`)
        || HeaderRegexp(`Idempotency-Key`, `.*`) || HeaderRegexp(`X-Idempotency-Key`, `.*`))
      priority: 2
      service: once
      middlewares: [only-what-is-seen, other-node]
      tls: {}
    grpc:
      rule: HostRegexp(`^.+\.example\.com$`) && HeaderRegexp(`Content-Type`, `^application/grpc($|[+;])`)
      priority: 3
      service: grpc
      middlewares: [only-what-is-seen, other-node]
      tls: {}
    agents:
      rule: Host(`tunnel.example.com`) && PathPrefix(`/pico/`)
      priority: 4
      service: agents
      middlewares: [other-node]
      tls: {}

  middlewares:
    # Clients can forge X-Forwarded-* headers. Traefik overwrites the standard ones, and removes
    # those in this list.
    only-what-is-seen:
      headers:
        customRequestHeaders:
          X-Forwarded-Prefix: ""
          X-Forwarded-Protocol: ""
          X-Forwarded-Scheme: ""
          X-Forwarded-Server: ""
          X-Forwarded-Ssl: ""
          X-Forwarded-Uri: ""
          X-Forwarded-User: ""
          X-Forwarded-Email: ""
          X-Forwarded-Groups: ""
          X-Forwarded-Preferred-Username: ""
          X-Forwarded-Client-Cert: ""
          Client-Cert: ""
          Client-Cert-Chain: ""
    # Retry on the other node if the connection fails.
    other-node:
      retry:
        attempts: 2

  serversTransports:
    no-reuse: { maxIdleConnsPerHost: -1 }

  services:
    clients:
      loadBalancer:
        # Check /ready on the admin port. A draining node returns 503 but keeps serving for
        # drain-delay, which must be longer than the check interval.
        healthCheck: &ready
          scheme: http
          path: /ready
          port: 8003
          interval: 1s
          timeout: 1s
        servers: &nodes
          - url: http://pico-1:8001
          - url: http://pico-2:8001
    once:
      loadBalancer: { healthCheck: *ready, servers: *nodes, serversTransport: no-reuse }
    # gRPC requires HTTP/2 to the nodes.
    grpc:
      loadBalancer:
        healthCheck: *ready
        servers:
          - url: h2c://pico-1:8001
          - url: h2c://pico-2:8001
    agents:
      loadBalancer:
        healthCheck: *ready
        servers:
          - url: http://pico-1:8002
          - url: http://pico-2:8002
