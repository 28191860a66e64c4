# Both agents of a node have just refused calls. A forwarded upload must still reach the recovered one.
seed: 3000839
shape:
  nodes: 3
  node-added-at: 39s 105ms 272us 369ns
  init: true
  workers: 2
  agents: 2
  tunnels: 1
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1000
  endpoints: 1
  clients: 3
  lanes: 7
  zones: 2
  layout: []
  distances: []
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
  join: name
  gossip-only: false
  name-bytes: 0
  remembered: 1day
  mixed: false
  production-order: false
link:
  latency: 500us
  jitter: 5us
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
  - slow-reader
  - pipelined
  - upgrade
  - interim
  - service-cuts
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
  who: service-0
  at: 37s 974ms 990us 327ns
  back: 5s
- fault: crash
  who: service-1
  at: 15s 690ms 565us 250ns
  back: 37s 978ms 812us 325ns
expect:
  failed: null
  median: null
  p99: null
  max: null
