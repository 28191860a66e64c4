# The simulated network both refused and delivered a datagram, so its client seemed to change ports.
seed: 103238
shape:
  nodes: 3
  node-added-at: 0s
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
  http2: false
  health-checks: false
  history: true
  disk: true
  clock-skew: 0s
  tcp: true
  tcp-ways:
  - connect
  - websocket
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
  requests: 24
  late: 6
  only:
  - 22
  every: 0s
  body-bytes: 100
  small: 0.0
  kinds: []
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 12s
heal: 41s
patience: 5m
faults:
- fault: crash
  who: service-0
  at: 18s 782ms
  back: 1s 219ms 459us 534ns
expect:
  failed: null
  median: null
  p99: null
  max: null
