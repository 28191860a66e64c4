# The login provider does not respond, and browsers give up on their callbacks. These long requests
# keep the draining server's ports open.
seed: 1799091739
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
  login: true
  operator: true
  shortcut-requests: 3
  tls: true
  workers: 1
load: { body-bytes: 100, kinds: [], only: [77], requests: 72 }
warm-up: 12s
faults:
  - { fault: stop, who: node-0, at: 31s 900ms 351us 649ns, back: 0s }
