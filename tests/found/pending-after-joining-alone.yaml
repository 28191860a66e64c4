# A node that had joined alone was pending for 120 ms, and the checker saw a route through it.
seed: 102367
shape:
  nodes: 3
  node-added-at: 0s
  init: false
  workers: 1
  agents: 1
  tunnels: 2
  retry-for: 0s
  client-only-nodes: 1
  shortcut-requests: 1
  endpoints: 1
  clients: 1
  lanes: 1
  zones: 1
  keys: true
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
  token-lifetime: 1day
  balancer: false
  operator: true
  cluster-queries: true
  tenants: true
  public-ports: true
  login: false
  retires-late: 3s
  accept-every: 0s
  drain-delay: 0s
  grace-period: 1m
  streams: 1024
  window-bytes: 65536
  outbox-bytes: 262144
  memory-limit: 0
  join: name
  gossip-only: false
  name-bytes: 64
  remembered: 1day
  mixed: false
  production-order: false
link:
  latency: 20ms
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
  requests: 360
  late: 6
  only:
  - 44
  every: 116ms 666us 666ns
  body-bytes: 100
  small: 0.94
  kinds: []
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 18s
heal: 24s
patience: 5m
faults:
- fault: namesake
  who: node-2
  of: node-0
  at: 1ms
  lasts: 72ms
- fault: pause
  who: node-0
  at: 39ms 983us 591ns
  lasts: 20s
expect:
  failed: null
  median: null
  p99: null
  max: null
