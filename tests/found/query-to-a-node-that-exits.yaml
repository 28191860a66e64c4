# All nodes stop, and a query reaches one of them as it exits. Neither side may wait for a timeout.
seed: 3302067
shape:
  nodes: 4
  node-added-at: 0s
  init: false
  workers: 3
  agents: 1
  tunnels: 1
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1000
  endpoints: 1
  clients: 2
  lanes: 8
  zones: 2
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
  rules-every: 500ms
  quotas:
    proxy.quota.address.requests: 1
    proxy.quota.endpoint.requests: 4
    upstream.quota.address.connections: 100
    upstream.quota.token.endpoints: 1
  acme: true
  ca-quirks:
  - failed-polls
  - long-retry-after
  - blocked-http
  acme-renewal: false
  token-lifetime: 40s
  balancer: false
  operator: true
  cluster-queries: true
  tenants: true
  public-ports: true
  login: false
  retires-late: 3s
  accept-every: 0s
  drain-delay: 0s
  grace-period: 1m
  streams: 1024
  window-bytes: 65536
  outbox-bytes: 16384
  memory-limit: 0
  join: first
  gossip-only: false
  name-bytes: 0
  remembered: 1day
  mixed: false
  production-order: false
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
  requests: 360
  late: 6
  only: []
  every: 250ms
  connections: 64
  response-time: null
  body-bytes: 200000
  small: 0.8
  kinds:
  - slow-writer
  - slow-reader
  - half-close
  - expects
  - upgrade
  - events
  - interim
  - service-cuts
  - service-babbles
  - service-hangs
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 15s
heal: 1m
patience: 5m
faults:
- fault: stop
  who: node-0
  at: 23s 638ms 338us 735ns
  back: 3s
- fault: stop
  who: agent-0
  at: 48s 304ms 216us 35ns
  back: 3s
- fault: stop
  who: nodes
  at: 58s 971ms 360us 757ns
  back: 767ms 755us 675ns
expect:
  failed: null
  median: null
  p99: null
  max: null
