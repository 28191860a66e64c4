# Both agents of an endpoint are connected to one node, and clients connect to the other node. One
# agent restarts gracefully. The endpoint must stay routable, and no request may be lost.
seed: 1
shape:
  nodes: 2
  agents: 2
  endpoints: 1
  clients: 2
load:
  requests: 400
  every: 200ms
  body-bytes: 50000
  kinds: [slow-reader, upgrade]
heal: 90s
warm-up: 35s
faults:
  - { fault: stop, who: agent-0, at: 50s, back: 10s }
expect: { failed: 0, median: 30ms, p99: 500ms, max: 500ms }
