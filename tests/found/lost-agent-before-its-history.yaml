# An endpoint whose frozen agent had just timed out counted as stopped, and so was not a problem.
seed: 104115
shape:
  nodes: 3
  node-added-at: 0s
  init: false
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
  tls: false
  http2: true
  health-checks: false
  history: true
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
  tenants: false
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
  requests: 160
  late: 6
  only:
  - 7
  - 11
  - 14
  every: 281ms 250us
  body-bytes: 100
  small: 0.0
  kinds: []
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 15s
heal: 40s
patience: 5m
faults:
- fault: pause
  who: agent-0
  at: 17s
  lasts: 43s
expect:
  failed: null
  median: null
  p99: null
  max: null
