# An agent was reloaded while its node was draining. It treated its listeners as offline, and closed
# the tunnels that still served.
seed: 10249
shape:
  nodes: 1
  node-added-at: 0s
  init: true
  workers: 1
  agents: 2
  tunnels: 1
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 3
  endpoints: 2
  clients: 3
  lanes: 1
  zones: 2
  keys: true
  tls: true
  http2: false
  health-checks: false
  history: true
  disk: true
  clock-skew: 2s
  tcp: false
  tcp-ways: []
  proxy-protocol: false
  private: false
  udp: false
  forwarders: false
  rules-every: 0s
  quotas: {}
  acme: true
  ca-quirks: []
  acme-renewal: false
  token-lifetime: 0s
  balancer: false
  operator: true
  cluster-queries: false
  tenants: false
  public-ports: false
  login: false
  retires-late: 3s
  accept-every: 0s
  drain-delay: 5s
  grace-period: 1m
  streams: 1024
  window-bytes: 65536
  outbox-bytes: 262144
  join: first
  gossip-only: false
  name-bytes: 0
  remembered: 1day
  mixed: false
  production-order: false
link:
  latency: 20ms
  jitter: 5ms
  zone-latency: 2ms
  loss: 0.0
  burst: 1
  duplicate: 0.0
  reorder: 0.0
  corrupt: 0.0
  mtu: 1400
  rate: 0
  queue: 262144
  window: 0
load:
  requests: 72
  late: 6
  only: []
  every: 2s
  body-bytes: 200000
  kinds:
  - client-aborts
  - slow-writer
  - slow-reader
  - pipelined
  - expects
  - upgrade
  - events
  - early
  - interim
  - service-cuts
  - service-closes
  - service-hangs
  greedy-endpoints: 0
warm-up: 12s
heal: 1m
patience: 5m
faults:
- fault: stop
  who: node-0
  at: 23s 37ms 60us 521ns
  back: 3s
