# Agent connections stall and are never closed: first in one direction, then in the other, then all
# at once, as when a NAT drops its mappings.
seed: 1
shape:
  agents: 3
  endpoints: 1
  clients: 2
load:
  requests: 1100
  every: 200ms
  body-bytes: 20000
  kinds: [slow-writer]
heal: 2m
faults:
  - { fault: stall, who: agent-0, dial: 0, way: down, byte: 5000 }
  - { fault: stall, who: agent-1, dial: 0, way: up, byte: 20000 }
  - { fault: cut, from: agents, to: nodes, both: true, at: 60s, lasts: 40s }
expect: { failed: 423, median: 20ms, p99: 25s, max: 25s }
