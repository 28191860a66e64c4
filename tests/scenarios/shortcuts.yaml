# Agents open shortcuts to the nodes that clients use. The last node accepts no agents, so its
# calls stay on links. The nodes restart gracefully, and no request may be lost.
seed: 1
shape:
  nodes: 4
  client-only-nodes: 1
  shortcut-requests: 2
  agents: 2
  endpoints: 1
  keys: true
  token-lifetime: 1m
load:
  requests: 3400
  every: 100ms
  body-bytes: 20000
  kinds: [slow-writer, slow-reader, upgrade]
warm-up: 10s
heal: 3m
faults:
  - { fault: stop, who: nodes, at: 40s, back: 1s, apart: 40s }
expect: { failed: 3, median: 30ms, p99: 500ms, max: 500ms }
