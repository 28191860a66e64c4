# A node's wall clock is set back by a year, and the node restarts with the same name. The other
# nodes remember a later start time for it, but must still accept it.
seed: 1
shape:
  nodes: 4
  agents: 4
  endpoints: 2
  clients: 1
load:
  requests: 300
  every: 200ms
  body-bytes: 20000
  kinds: []
warm-up: 3s
heal: 64s
faults:
  - { fault: clock-back, who: node-1, at: 14s, by: 1year }
  - { fault: crash, who: node-1, at: 16s, back: 1s }
expect: { failed: 3, median: 30ms, p99: 500ms, max: 500ms }
