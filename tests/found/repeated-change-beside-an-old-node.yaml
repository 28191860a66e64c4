# A repeated deletion had no warning, although a node that is too old for pushes still lacked it.
seed: 102176
shape:
  nodes: 3
  node-added-at: 0s
  init: false
  security-level: 2
  workers: 2
  agents: 15
  tunnels: 2
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1
  endpoints: 15
  clients: 2
  lanes: 8
  zones: 2
  keys: true
  tls: false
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
  acme: false
  ca-quirks: []
  acme-renewal: false
  token-lifetime: 40s
  balancer: true
  operator: true
  cluster-queries: true
  tenants: true
  public-ports: false
  login: false
  retires-late: 3s
  accept-every: 733ms
  drain-delay: 0s
  grace-period: 1m
  streams: 1024
  window-bytes: 4096
  outbox-bytes: 16384
  memory-limit: 0
  join: first
  gossip-only: false
  name-bytes: 0
  remembered: 1day
  mixed: true
  production-order: false
link:
  latency: 20ms
  jitter: 20ms
  zone-latency: 2ms
  loss: 0.05
  burst: 1
  duplicate: 0.0
  reorder: 0.0
  corrupt: 0.0
  mtu: 1400
  rate: 1000000
  queue: 262144
  window: 0
load:
  requests: 360
  late: 6
  only:
  - 188
  - 189
  - 191
  - 192
  - 193
  - 196
  - 197
  - 200
  - 201
  - 202
  - 213
  - 214
  - 215
  - 218
  - 219
  - 222
  - 223
  - 224
  - 225
  - 226
  - 227
  - 228
  - 229
  - 232
  - 233
  every: 227ms 777us 777ns
  body-bytes: 200000
  small: 0.8
  kinds:
  - client-aborts
  - slow-reader
  - upgrade
  - events
  - service-cuts
  - service-closes
  - service-hangs
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 19s
heal: 49s
patience: 5m
faults:
- fault: stop
  who: node-0
  at: 24s 375ms
  back: 1s
- fault: stop
  who: node-1
  at: 27s 653ms
  back: 1s
expect:
  failed: null
  median: null
  p99: null
  max: null
