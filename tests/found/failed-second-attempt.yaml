# A request's second attempt fails at the service, and then its first. It must not be retried.
seed: 3301562
shape:
  nodes: 3
  node-added-at: 0s
  init: false
  workers: 2
  agents: 2
  tunnels: 2
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1
  endpoints: 1
  clients: 2
  lanes: 4
  zones: 2
  layout: []
  distances: []
  keys: true
  tls: true
  http2: false
  health-checks: false
  history: true
  disk: true
  clock-skew: 2s
  tcp: false
  tcp-ways: []
  proxy-protocol: false
  private: false
  udp: false
  forwarders: false
  rules-every: 0s
  quotas: {}
  acme: true
  ca-quirks:
  - deactivation
  acme-renewal: false
  token-lifetime: 1day
  balancer: true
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
  join: name
  gossip-only: false
  name-bytes: 0
  remembered: 1day
  mixed: false
  production-order: true
link:
  latency: 20ms
  jitter: 5ms
  zone-latency: 2ms
  loss: 0.01
  burst: 1
  duplicate: 0.0
  reorder: 0.0
  corrupt: 0.0
  mtu: 1400
  rate: 100000000
  queue: 262144
  window: 0
load:
  requests: 72
  late: 6
  only: []
  every: 1s 138ms 888us 888ns
  connections: 64
  response-time: null
  body-bytes: 200000
  small: 0.0
  kinds:
  - slow-writer
  - upgrade
  - service-closes
  - service-babbles
  - service-hangs
  - unauthorized
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 19s
heal: 1m
patience: 5m
faults:
- fault: crash
  who: service-0
  at: 32s 776ms 983us 260ns
  back: 19s 326ms 582us 885ns
- fault: crash
  who: service-0
  at: 32s 341ms 621us 203ns
  back: 24s 436ms 789us 516ns
- fault: revoke
  who: agent-1
  at: 1s 141ms 309us 756ns
  back: 2s 425ms 821us 149ns
  removed: true
expect:
  failed: null
  median: null
  p99: null
  max: null
