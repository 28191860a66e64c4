# All workers are saturated for 40 seconds, so they ask their clients and agents to reconnect. No
# request may be lost.
seed: 1
shape:
  nodes: 3
  agents: 6
  endpoints: 2
  production-order: true
load:
  requests: 1100
  every: 100ms
  body-bytes: 20000
  kinds: [slow-writer, slow-reader, upgrade]
warm-up: 15s
heal: 70s
faults:
  - { fault: overload, who: nodes, at: 20s, lasts: 40s }
expect: { failed: 0, median: 30ms, p99: 500ms, max: 500ms }
