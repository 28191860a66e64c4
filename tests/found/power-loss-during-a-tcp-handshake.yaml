# The load balancer lost power before it accepted a connection, and the checker required a reset.
seed: 700175
shape:
  nodes: 3
  node-added-at: 0s
  init: false
  workers: 1
  agents: 3
  tunnels: 2
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1
  endpoints: 1
  clients: 2
  lanes: 5
  zones: 1
  keys: true
  tls: true
  http2: true
  health-checks: false
  history: false
  disk: false
  clock-skew: 20s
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
  token-lifetime: 1day
  balancer: true
  operator: true
  cluster-queries: true
  tenants: false
  public-ports: false
  login: true
  retires-late: 3s
  accept-every: 0s
  drain-delay: 5s
  grace-period: 1m
  streams: 1024
  window-bytes: 4096
  outbox-bytes: 262144
  memory-limit: 0
  join: name
  gossip-only: false
  name-bytes: 64
  remembered: 1day
  mixed: false
  production-order: true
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
  requests: 360
  late: 6
  only: []
  every: 244ms 444us 444ns
  body-bytes: 200000
  small: 0.94
  kinds:
  - client-aborts
  - slow-writer
  - slow-reader
  - pipelined
  - half-close
  - expects
  - events
  - interim
  - service-cuts
  - service-hangs
  - unauthorized
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 16s
heal: 1m
patience: 5m
faults:
- fault: refuse
  who: agents
  dial: 9
- fault: power-loss
  who: node-2
  at: 54s 629ms 977us 811ns
  back: 125ms 320us 158ns
- fault: power-loss
  who: agent-1
  at: 3s 549ms 550us 508ns
  back: 42s 20ms 815us 724ns
- fault: crash
  who: node-2
  at: 17s 405ms 613us 404ns
  back: 41s 439ms 771us 500ns
- fault: crash
  who: agents
  at: 31s 138ms 180us 568ns
  back: 206ms 416us 196ns
- fault: power-loss
  who: balancer
  at: 22s 400ms 538us 561ns
- fault: crash
  who: agent-2
  at: 1s 984ms 394us 801ns
  renamed: true
- fault: weather
  from: client-0
  to: node-1
  both: true
  at: 17s 977ms 990us 638ns
  lasts: 378ms 547us 667ns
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
    rate: 20000
    queue: 262144
    window: 0
- fault: refuse
  who: agent-0
  dial: 0
- fault: cut
  from: node-2
  to: node-1
  both: true
  only: datagrams
  at: 16s 928ms 999us 436ns
  lasts: 1s 785ms 925us 956ns
- fault: namesake
  who: node-2
  of: node-1
  at: 450ms 538us 675ns
  lasts: 41s 190ms 135us 391ns
- fault: cut
  from: node-2
  to: node-1
  both: true
  only: datagrams
  at: 26s 38ms 701us 168ns
  lasts: 7s 514ms 233us 500ns
- fault: recycled
  who: node-0
  at: 101ms 22us 806ns
  lasts: 33s 275ms 11us 846ns
- fault: namesake
  who: node-0
  of: node-1
  at: 12s 775ms 1us 80ns
  lasts: 42s 273ms 676us 360ns
- fault: renewal
  who: node-2
  at: 742ms 540us 546ns
- fault: revoke
  who: agent-0
  at: 6s 790ms 669us 929ns
  back: 28s 400ms 14us 158ns
  removed: true
- fault: revoke
  who: agent-2
  at: 56s 827ms 224us 987ns
  back: 1s 63ms 885us 498ns
  removed: true
- fault: crash
  who: service-1
  at: 16s 305ms 500us 268ns
  back: 1s 909ms 210us 533ns
