# Browsers log in and use their sessions, with each request at a random node. Meanwhile one node's
# clock is ahead, one node is cut off, and then all nodes lose power.
seed: 1
shape:
  nodes: 3
  workers: 2
  agents: 1
  endpoints: 1
  clients: 1
  operator: true
  login: true
load: { requests: 20, every: 5s, body-bytes: 200, kinds: [] }
warm-up: 10s
heal: 110s
faults:
  - { fault: wrong-date, who: node-1, at: 14s, lasts: 30s, by: 3s }
  - { fault: cut, from: node-2, to: nodes, both: true, at: 25s, lasts: 25s }
  - { fault: power-loss, who: nodes, at: 70s, back: 2s }
expect: { failed: 6, median: 75ms, p99: 6s, max: 20s }
