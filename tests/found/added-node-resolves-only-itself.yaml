# DNS led an added node only to itself, and the checker required it to know a tenant 16 s later.
seed: 102593
shape:
  nodes: 2
  node-added-at: 32s 560ms 544us 973ns
  init: true
  workers: 1
  agents: 1
  tunnels: 1
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1000
  endpoints: 1
  clients: 1
  lanes: 1
  zones: 1
  keys: true
  tls: true
  http2: true
  health-checks: false
  history: true
  disk: true
  clock-skew: 0s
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
  drain-delay: 0s
  grace-period: 1m
  streams: 1024
  window-bytes: 65536
  outbox-bytes: 262144
  memory-limit: 0
  join: name
  gossip-only: false
  name-bytes: 0
  remembered: 1day
  mixed: false
  production-order: true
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
warm-up: 22s
heal: 48s
patience: 5m
faults:
- fault: names
  who: nodes
  at: 29s 778ms 607us 260ns
  lasts: 3s 712ms
  answer: own
