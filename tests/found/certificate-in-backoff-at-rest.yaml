# A certificate still waited for its backoff, and the checker required an empty list of problems.
seed: 500285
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
  endpoints: 1
  clients: 1
  lanes: 4
  zones: 1
  keys: true
  tls: false
  http2: false
  health-checks: false
  history: true
  disk: true
  clock-skew: 0s
  tcp: true
  tcp-ways:
  - connect
  - websocket
  - fixed-port
  - passthrough
  proxy-protocol: true
  private: true
  udp: false
  forwarders: true
  rules-every: 2s
  quotas: {}
  acme: true
  ca-quirks:
  - blocked-http
  acme-renewal: false
  token-lifetime: 1day
  balancer: false
  operator: true
  cluster-queries: true
  tenants: true
  public-ports: true
  login: false
  retires-late: 3s
  accept-every: 0s
  drain-delay: 5s
  grace-period: 1m
  streams: 1024
  window-bytes: 4096
  outbox-bytes: 16384
  memory-limit: 0
  join: name
  gossip-only: false
  name-bytes: 0
  remembered: 1day
  mixed: true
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
  rate: 1000000
  queue: 262144
  window: 0
load:
  requests: 24
  late: 6
  only: []
  every: 2s 500ms
  body-bytes: 200000
  small: 0.0
  kinds:
  - client-aborts
  - slow-reader
  - pipelined
  - half-close
  - expects
  - upgrade
  - events
  - interim
  - service-closes
  - service-babbles
  - service-hangs
  - unauthorized
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 0s
heal: 1m
patience: 5m
faults:
- fault: drift
  who: nodes
  ppm: -5000
- fault: drift
  who: agents
  ppm: -5000
- fault: blackhole
  who: agent-2
  dial: 0
- fault: names
  who: agent-0
  at: 880ms 206us 79ns
  lasts: 576ms 95us 17ns
  answer: fails
- fault: blackhole
  who: agent-0
  dial: 11
- fault: refuse
  who: agent-2
  dial: 0
- fault: drift
  who: node-0
  ppm: -5000
- fault: blackhole
  who: agent-2
  dial: 1
- fault: blackhole
  who: agents
  dial: 3
- fault: blackhole
  who: agent-0
  dial: 3
- fault: names
  who: agent-1
  at: 47s 197ms 134us 208ns
  lasts: 6s 45ms 372us 575ns
  answer: fails
- fault: clock-back
  who: node-1
  at: 46s 904ms 535us 208ns
  by: 11months 30days 3h 50m 24s
- fault: crash
  who: node-1
  at: 46s 904ms 535us 208ns
  back: 5s
- fault: cut
  from: node-0
  to: node-1
  both: true
  only: streams
  at: 823ms 420us 318ns
  lasts: 614ms 901us 963ns
- fault: recycled
  who: node-1
  at: 228ms 53us 433ns
  lasts: 2s 874ms 61us 44ns
- fault: intruder
  who: nodes
  how: garbage
  at: 15s 958ms 115us 751ns
  lasts: 26s 805ms 342us 336ns
- fault: disk
  who: node-2
  how: full
  at: 22s 883ms 898us 863ns
  lasts: 973ms 204us 91ns
- fault: disk
  who: nodes
  how: full
  at: 2s 937ms 53us 640ns
  lasts: 445ms 73us 573ns
- fault: crash
  who: nodes
  at: 22s 969ms 155us 373ns
  back: 3s 170ms
- fault: sick
  who: service-0
  at: 1s 220ms 585us 455ns
  lasts: 2s 264ms 206us 730ns
- fault: cut
  from: nodes
  to: ca
  both: true
  only: datagrams
  at: 2s 623ms 768us 767ns
  lasts: 35s 351ms 424us 479ns
