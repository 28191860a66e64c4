# All agents lose their network for 90 s. The TCP connections that were open must survive.
seed: 1
shape:
  nodes: 2
  agents: 2
  tcp: true
load:
  requests: 120
  every: 2s
  body-bytes: 100000
warm-up: 5s
heal: 125s
faults:
  - { fault: cut, from: agents, to: nodes, both: true, at: 26s, lasts: 90s }
expect: { failed: 98, median: 500ms, p99: 25s, max: 25s }
