# One of three nodes restarts and comes back without agents. The other nodes rebalance by asking a
# few agents at a time to reconnect, until the node has its share. No request may be lost.
seed: 1
shape:
  nodes: 3
  agents: 180
  endpoints: 60
  clients: 3
  balancer: true
load:
  requests: 900
  every: 500ms
  body-bytes: 20000
  kinds: [slow-reader, upgrade]
warm-up: 16s
heal: 3m
faults:
  - { fault: stop, who: node-1, at: 30s, back: 1s }
expect: { failed: 0, median: 50ms, p99: 500ms, max: 500ms }
