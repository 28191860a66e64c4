# An agent refuses a visit, and a change of the rules aborts that response before the node sends it.
seed: 3003359
shape:
  nodes: 1
  node-added-at: 0s
  init: true
  workers: 3
  agents: 3
  tunnels: 2
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1000
  endpoints: 1
  clients: 3
  lanes: 6
  zones: 1
  layout: []
  distances: []
  keys: true
  tls: true
  http2: false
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
  login: true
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
  production-order: false
link:
  latency: 20us
  jitter: 5us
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
  requests: 360
  late: 6
  only: []
  every: 316ms 666us 666ns
  connections: 64
  response-time: null
  body-bytes: 200000
  small: 0.94
  kinds:
  - client-aborts
  - slow-writer
  - slow-reader
  - expects
  - upgrade
  - early
  - service-cuts
  - service-closes
  - service-babbles
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 22s
heal: 1m
patience: 5m
faults:
- fault: crash
  who: service-0
  at: 47s 236ms 8us 373ns
  back: 10s 215ms 844us 809ns
expect:
  failed: null
  median: null
  p99: null
  max: null
