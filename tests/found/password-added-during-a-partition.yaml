# A partition kept an agent from declaring its new password, and the checker required a visit to pass.
seed: 400458
shape:
  nodes: 4
  node-added-at: 0s
  init: true
  workers: 3
  agents: 2
  tunnels: 1
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1000
  endpoints: 1
  clients: 3
  lanes: 4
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
  - websocket
  proxy-protocol: false
  private: false
  udp: false
  forwarders: true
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
  join: name
  gossip-only: false
  name-bytes: 0
  remembered: 1day
  mixed: false
  production-order: true
link:
  latency: 20us
  jitter: 200ns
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
  only: []
  every: 0s
  body-bytes: 200000
  small: 0.0
  kinds:
  - slow-writer
  - upgrade
  - events
  - interim
  - service-hangs
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 22s
heal: 1m 3s 743ms 593us 686ns
patience: 5m
faults:
- fault: cut
  from: agents
  to: nodes
  both: true
  at: 25s 454ms 593us 686ns
  lasts: 38s 289ms
