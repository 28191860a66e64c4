# Two nodes die, and nodes of another cluster reuse their addresses, with the same names and join
# addresses. Neither cluster may learn any state from the other.
seed: 1
shape:
  nodes: 5
  agents: 4
  endpoints: 2
  clients: 1
load:
  requests: 420
  every: 200ms
  body-bytes: 20000
  kinds: []
warm-up: 3s
heal: 90s
faults:
  - { fault: recycled, who: node-1, at: 10s, lasts: 50s }
  - { fault: recycled, who: node-2, at: 20s, lasts: 50s }
expect: { failed: 4, median: 30ms, p99: 500ms, max: 750ms }
