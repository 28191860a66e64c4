# Both FINs of a client's connection have arrived, but the node cannot pass on its last bytes during
# an outage. TCP sends no keepalive probes on such a connection, so nothing resets it.
seed: 77000000191
shape:
  agents: 2
  clients: 1
  cluster-queries: true
  drain-delay: 0s
  lanes: 1
  public-ports: true
  rules-every: 1h
  tcp: true
  tcp-ways: [websocket, fixed-port, postgres]
  token-lifetime: 4m
  window-bytes: 4096
  workers: 1
load: { kinds: [], only: [2] }
warm-up: 4s
heal: 1m 26s 653ms 174us 294ns
faults:
  - { fault: cut, from: agents, to: nodes, at: 5s 50ms 174us 294ns, lasts: 1m 21s 603ms }
