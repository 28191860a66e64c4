# A UDP client returns while both of its replicas have a tunnel only to a node that has begun to drain.
seed: 3200204
shape:
  nodes: 3
  node-added-at: 0s
  init: true
  workers: 1
  agents: 3
  tunnels: 1
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1000
  endpoints: 1
  clients: 3
  lanes: 8
  zones: 2
  layout: []
  distances: []
  keys: true
  tls: true
  http2: true
  health-checks: false
  history: true
  disk: true
  clock-skew: 20s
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
  - half-close
  - events
  - early
  - interim
  - service-babbles
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 12s
heal: 1m
patience: 5m
faults:
- fault: stop
  who: node-0
  at: 19s 943ms 150us 254ns
  back: 628ms 734us 659ns
- fault: stop
  who: agent-2
  at: 49s 861ms 494us 510ns
  back: 1s
- fault: stop
  who: agents
  at: 56s 148ms 660us 255ns
  back: 2s 493ms 281us 477ns
- fault: stop
  who: node-1
  at: 12s 718ms 756us 642ns
  back: 3s
expect:
  failed: null
  median: null
  p99: null
  max: null
