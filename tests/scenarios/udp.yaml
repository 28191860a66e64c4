# Players keep their UDP sessions while crowds fill the tables of flows, a node crashes, and the
# other nodes restart.
seed: 1
shape:
  init: true
  udp: true
  nodes: 3
  agents: 2
  endpoints: 1
  clients: 3
load: { requests: 18, every: 18s, body-bytes: 200, kinds: [] }
warm-up: 12s
heal: 130s
faults:
  - { fault: crash, who: node-1, at: 30s, back: 5s }
  - { fault: stop, who: node-0, at: 60s, back: 2s }
  - { fault: stop, who: node-2, at: 100s, back: 2s }
expect: { failed: 4, median: 50ms, p99: 500ms, max: 500ms }
