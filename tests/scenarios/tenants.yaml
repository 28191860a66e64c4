# A vendor changes tenants and their objects on both sides of a partition, while one node's clock is
# ahead. Later, one node is away for a while, and then all nodes lose power.
seed: 1
shape:
  nodes: 3
  workers: 1
  agents: 1
  endpoints: 1
  clients: 1
  keys: true
  token-lifetime: 1day
  disk: true
  operator: true
  tenants: true
load: { requests: 90, every: 1s, body-bytes: 200, kinds: [] }
warm-up: 10s
heal: 100s
faults:
  - { fault: wrong-date, who: node-1, at: 20s, lasts: 40s, by: 1h }
  - { fault: cut, from: node-1, to: nodes, both: true, at: 25s, lasts: 25s }
  - { fault: crash, who: node-2, at: 60s, back: 15s }
  - { fault: power-loss, who: nodes, at: 85s, back: 2s }
expect: { failed: 13, median: 30ms, p99: 25s, max: 25s }
