# The links to two nodes each lost a packet and timed out, and the request failed.
seed: 12
shape:
  nodes: 4
  node-added-at: 0s
  init: false
  workers: 2
  agents: 2
  tunnels: 2
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1000
  endpoints: 1
  clients: 1
  lanes: 1
  zones: 2
  keys: true
  tls: false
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
  acme: false
  ca-quirks: []
  acme-renewal: false
  token-lifetime: 1day
  balancer: false
  operator: false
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
  outbox-bytes: 16384
  join: first
  gossip-only: false
  name-bytes: 0
  remembered: 1day
  mixed: false
  production-order: false
link:
  latency: 500us
  jitter: 500us
  zone-latency: 2ms
  loss: 0.05
  burst: 1
  duplicate: 0.0
  reorder: 0.0
  corrupt: 0.0
  mtu: 1400
  rate: 100000000
  queue: 262144
  window: 0
load:
  requests: 72
  late: 6
  only: []
  every: 583ms 333us 333ns
  body-bytes: 200000
  kinds:
  - client-aborts
  - slow-writer
  - half-close
  - upgrade
  - events
  - early
  - interim
  - service-cuts
  greedy-endpoints: 0
warm-up: 18s
heal: 1m
patience: 5m
faults:
- fault: crash
  who: service-0
  at: 26s 237ms 409us 691ns
  back: 5s
- fault: crash
  who: service-0
  at: 51s 559ms 841us 910ns
  back: 5s
