# A saturated worker shed a connection, and the checker required its pipelined request to succeed.
seed: 200678
shape:
  nodes: 1
  node-added-at: 0s
  init: true
  workers: 3
  agents: 2
  tunnels: 1
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1000
  endpoints: 2
  clients: 3
  lanes: 5
  zones: 1
  keys: true
  tls: true
  http2: false
  health-checks: true
  history: true
  disk: true
  clock-skew: 0s
  tcp: false
  tcp-ways: []
  proxy-protocol: false
  private: false
  udp: true
  forwarders: false
  rules-every: 0s
  quotas: {}
  acme: true
  ca-quirks: []
  acme-renewal: false
  token-lifetime: 0s
  balancer: false
  operator: true
  cluster-queries: true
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
  memory-limit: 0
  join: first
  gossip-only: false
  name-bytes: 0
  remembered: 1day
  mixed: false
  production-order: true
link:
  latency: 20ms
  jitter: 5ms
  zone-latency: 2ms
  loss: 0.05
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
  - 261
  - 264
  every: 316ms 666us 666ns
  body-bytes: 200000
  small: 0.94
  kinds:
  - pipelined
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 22s
heal: 52s
patience: 5m
faults:
- fault: overload
  who: node-0
  at: 37s 946ms 556us 166ns
  lasts: 15s 736ms 139us 808ns
expect:
  failed: null
  median: null
  p99: null
  max: null
