# A new tenant takes over an endpoint's name, which cuts a visit with 403. The endpoint rightly admits
# visitors again after that tenant has been deleted.
seed: 981819
shape:
  nodes: 4
  init: true
  workers: 3
  endpoints: 1
  clients: 3
  lanes: 7
  keys: true
  tls: true
  history: true
  disk: true
  clock-skew: 20s
  acme: true
  operator: true
  cluster-queries: true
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
  - half-close
  - expects
  - interim
warm-up: 22s
