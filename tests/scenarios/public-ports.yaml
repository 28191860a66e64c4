# Tenants get and request public ports on both sides of a partition, and across restarts.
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
  public-ports: true
load: { requests: 90, every: 1s, body-bytes: 200, kinds: [] }
warm-up: 10s
heal: 100s
faults:
  - { fault: cut, from: node-1, to: nodes, both: true, at: 14s, lasts: 25s }
  - { fault: crash, who: node-2, at: 60s, back: 15s }
  - { fault: power-loss, who: nodes, at: 85s, back: 2s }
expect: { failed: 13, median: 30ms, p99: 4s, max: 6s }
