# A firewall blocks UDP between nodes for two minutes. TCP still works, so no node may be declared
# dead, and the routes to all endpoints must remain.
seed: 1
shape:
  nodes: 5
  agents: 5
  endpoints: 2
  clients: 2
load:
  requests: 720
  every: 400ms
  body-bytes: 20000
  kinds: [upgrade]
warm-up: 3s
heal: 150s
faults:
  - { fault: cut, from: nodes, to: nodes, both: true, only: datagrams, at: 10s, lasts: 2m }
  - { fault: stop, who: agent-1, at: 60s, back: 5s }
expect: { failed: 0, median: 30ms, p99: 500ms, max: 500ms }
