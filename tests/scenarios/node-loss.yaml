# A hundred agents are spread over five nodes, and one node crashes. Its agents must reconnect
# within 30 seconds, and no node may receive more than twice its share of them.
seed: 1
shape:
  nodes: 5
  agents: 100
  endpoints: 10
  clients: 2
load:
  requests: 1100
  every: 200ms
  body-bytes: 5000
  kinds: []
warm-up: 5s
heal: 2m
faults:
  - { fault: crash, who: node-1, at: 40s, back: 1m }
expect: { failed: 3, median: 20ms, p99: 500ms, max: 750ms }
