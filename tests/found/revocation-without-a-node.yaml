# The checker required the confirmation of a revocation while no node was running.
seed: 102792
shape:
  nodes: 1
  node-added-at: 0s
  init: false
  workers: 1
  agents: 2
  tunnels: 1
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1000
  endpoints: 1
  clients: 1
  lanes: 1
  zones: 1
  keys: false
  tls: false
  http2: false
  health-checks: false
  history: false
  disk: false
  clock-skew: 0s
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
  token-lifetime: 4m
  balancer: false
  operator: false
  cluster-queries: false
  tenants: false
  public-ports: false
  login: false
  retires-late: 3s
  accept-every: 0s
  drain-delay: 0s
  grace-period: 1m
  streams: 1024
  window-bytes: 65536
  outbox-bytes: 262144
  memory-limit: 0
  join: first
  gossip-only: false
  name-bytes: 0
  remembered: 1day
  mixed: false
  production-order: false
link:
  latency: 500us
  jitter: 200us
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
  requests: 24
  late: 6
  only:
  - 29
  every: 0s
  body-bytes: 100
  small: 0.0
  kinds: []
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 5s
heal: 34s
patience: 5m
faults:
- fault: crash
  who: node-0
  at: 0s
- fault: revoke
  who: agent-1
  at: 7s 602ms
  back: 3s 324ms
expect:
  failed: null
  median: null
  p99: null
  max: null
