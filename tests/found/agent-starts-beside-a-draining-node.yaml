# The load balancer sends a starting agent to a draining node twice. The agent must retry promptly.
seed: 3001342
shape:
  nodes: 3
  node-added-at: 0s
  init: false
  workers: 3
  agents: 3
  tunnels: 1
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1000
  endpoints: 3
  clients: 2
  lanes: 5
  zones: 2
  layout: []
  distances: []
  keys: false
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
  operator: false
  cluster-queries: false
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
  name-bytes: 64
  remembered: 1day
  mixed: false
  production-order: true
link:
  latency: 20us
  jitter: 20us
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
  every: 244ms 444us 444ns
  connections: 64
  response-time: null
  body-bytes: 200000
  small: 0.8
  kinds:
  - expects
  - early
  - service-cuts
  - service-closes
  - service-babbles
  - unauthorized
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 16s
heal: 1m
patience: 5m
faults:
- fault: stop
  who: node-1
  at: 30s 9ms 983us 580ns
  back: 3s
- fault: stop
  who: node-1
  at: 43s 804ms 69us 111ns
  back: 149ms 88us 868ns
- fault: stop
  who: agent-0
  at: 40s 775ms 355us 881ns
  back: 3s
- fault: stop
  who: node-2
  at: 47s 419ms 549us 928ns
  back: 3s
expect:
  failed: null
  median: null
  p99: null
  max: null
