# Five flows of one client in a row went to the replica whose UDP service was down.
seed: 3303579
shape:
  nodes: 1
  node-added-at: 0s
  init: true
  workers: 1
  agents: 4
  tunnels: 2
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1000
  endpoints: 2
  clients: 3
  lanes: 8
  zones: 1
  layout: []
  distances: []
  keys: true
  tls: true
  http2: false
  health-checks: false
  history: true
  disk: true
  clock-skew: 20s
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
  only: []
  every: 400ms
  connections: 64
  response-time: null
  body-bytes: 200000
  small: 0.8
  kinds:
  - client-aborts
  - slow-writer
  - pipelined
  - half-close
  - expects
  - events
  - interim
  - service-closes
  - service-babbles
  - service-hangs
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 12s
heal: 1m
patience: 5m
faults:
- fault: crash
  who: service-3
  at: 36s 400ms 290us 992ns
  back: 5s
- fault: crash
  who: service-0
  at: 16s 705ms 787us 456ns
  back: 25s 574ms 244us 184ns
expect:
  failed: null
  median: null
  p99: null
  max: null
