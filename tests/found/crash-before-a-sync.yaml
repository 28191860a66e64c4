# A node crashed before it had synced a write. Its successor read the write from the cache, and
# treated it as stored.
seed: 241
shape:
  nodes: 5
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
  lanes: 2
  zones: 2
  keys: true
  tls: false
  http2: false
  health-checks: false
  history: false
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
  token-lifetime: 4m
  balancer: false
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
  outbox-bytes: 16384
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
  rate: 100000000
  queue: 262144
  window: 0
load:
  requests: 24
  late: 6
  only: []
  every: 0s
  body-bytes: 200000
  kinds:
  - slow-reader
  - interim
  - service-hangs
  - unauthorized
  greedy-endpoints: 0
warm-up: 5s
heal: 1m
patience: 5m
faults:
- fault: pause
  who: node-3
  at: 7s 374ms 842us 639ns
  lasts: 13s 647ms 647us 767ns
- fault: reset
  who: agent-1
  dial: 3
  way: down
  byte: 4912
- fault: cut
  from: service-1
  to: service-0
  both: true
  only: streams
  at: 19s 36ms 95us 658ns
  lasts: 17s 511ms 862us 330ns
  flaps: 2s 657ms
- fault: cut
  from: node-4
  to: node-2
  both: true
  at: 23s 342ms 450us 270ns
  lasts: 673ms 495us 607ns
- fault: disk
  who: nodes
  how: slow
  at: 764ms 482ns
  lasts: 51s 427ms 810us 320ns
- fault: crash
  who: nodes
  at: 6s 171ms 619us 703ns
  back: 3s 920ms
