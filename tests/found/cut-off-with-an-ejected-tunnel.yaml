# A node is cut off, and ejects its own tunnel. It must still prefer that tunnel to a silent link.
seed: 1001813
shape:
  nodes: 3
  node-added-at: 35s 52ms 548us 884ns
  init: true
  workers: 3
  clients: 3
  lanes: 6
  keys: true
  tls: true
  history: true
  disk: true
  clock-skew: 2s
  acme: true
  operator: true
  cluster-queries: true
  tenants: true
  join: name
  production-order: true
link:
  latency: 20ms
  loss: 0.01
load:
  requests: 360
  every: 316ms 666us 666ns
  connections: 64
  small: 0.94
  kinds:
  - client-aborts
  - pipelined
  - events
  - service-closes
  - service-babbles
warm-up: 22s
faults:
- fault: cut
  from: nodes
  to: nodes
  both: true
  only: streams
  at: 36s 986ms 782us 994ns
  lasts: 4s 813ms 357us 193ns
- fault: cut
  from: node-1
  to: ca
  at: 22s 142ms 533us 513ns
  lasts: 3s 364ms 406us 171ns
- fault: cut
  from: node-2
  to: nodes
  both: true
  at: 35s 52ms 548us 884ns
  lasts: 14s
