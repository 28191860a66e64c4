# Two lost packets made both attempts to open a link time out, and the request failed.
seed: 302
shape:
  nodes: 3
  node-added-at: 0s
  init: false
  workers: 1
  agents: 15
  tunnels: 1
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1000
  endpoints: 15
  clients: 2
  lanes: 4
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
  token-lifetime: 40s
  balancer: false
  operator: true
  cluster-queries: true
  tenants: true
  public-ports: true
  login: false
  retires-late: 3s
  accept-every: 642ms
  drain-delay: 5s
  grace-period: 1m
  streams: 1024
  window-bytes: 65536
  outbox-bytes: 262144
  join: name
  gossip-only: false
  name-bytes: 0
  remembered: 1day
  mixed: false
  production-order: false
link:
  latency: 500us
  jitter: 500us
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
  requests: 72
  late: 6
  only: []
  every: 1s 166ms 666us 666ns
  body-bytes: 200000
  kinds:
  - pipelined
  - events
  - service-cuts
  - service-closes
  - service-babbles
  greedy-endpoints: 0
warm-up: 18s
heal: 1m
patience: 5m
faults:
- fault: stop
  who: node-0
  at: 25s 379ms
  back: 1s
- fault: stop
  who: node-1
  at: 31s 108ms
  back: 1s
