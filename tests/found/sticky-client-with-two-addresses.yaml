# A client reaches a sticky endpoint directly and through the load balancer, so from two addresses.
heal: 40s
load:
  body-bytes: 100
  connections: 64
  every: 2s 277ms 777us 777ns
  kinds: []
  only:
  - 67
  - 71
  - 75
  requests: 72
seed: 60406
shape:
  balancer: true
  clients: 4
  drain-delay: 0s
  endpoints: 1
  join: name
  lanes: 1
  production-order: true
  rules-every: 2s
  standby: true
  sticky: true
  tcp: true
  tcp-ways:
  - connect
  - websocket
  - fixed-port
  - passthrough
  - postgres
  tls: true
  tunnels: 1
  workers: 1
warm-up: 19s
