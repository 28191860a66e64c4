# A node's shutdown lasts beyond heal, and the node exits during a cluster-wide query. The response
# rightly lists the node as missing.
link:
  latency: 20ms
load:
  body-bytes: 100
  connections: 64
  kinds: []
  only:
  - 54
  requests: 72
seed: 970399
shape:
  acme: true
  agents: 1
  clients: 1
  cluster-queries: true
  disk: true
  drain-delay: 0s
  endpoints: 1
  history: true
  init: true
  keys: true
  lanes: 1
  nodes: 4
  operator: true
  tcp: true
  tcp-ways:
  - connect
  - websocket
  tls: true
  udp: true
  workers: 1
warm-up: 12s
faults:
- fault: stop
  who: node-2
  at: 27s 41ms 961us 747ns
  back: 0s
