# The nodes run the configuration of `pico init`. The operator and the users keep changing rules and
# tenants while visitors use their sites. An empty node is added, but cannot reach the others at first.
seed: 1
shape:
  init: true
  nodes: 3
  node-added-at: 40s
  agents: 2
  endpoints: 1
  clients: 3
load: { requests: 30, every: 18s, body-bytes: 200, kinds: [] }
warm-up: 12s
heal: 200s
faults:
  - { fault: cut, from: node-2, to: nodes, both: true, at: 40s, lasts: 35s }
expect: { failed: 4, median: 50ms, p99: 500ms, max: 500ms }
