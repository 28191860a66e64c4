# A firewall blocks TCP, but not UDP, between two nodes. Gossip keeps both alive, and requests for the
# other node's agents fail. A vendor keeps changing and reading tenants on both.
seed: 1
shape:
  nodes: 2
  workers: 1
  agents: 2
  endpoints: 2
  tunnels: 1
  clients: 2
  lanes: 16
  keys: true
  token-lifetime: 1day
  history: true
  operator: true
  cluster-queries: true
  tenants: true
load: { requests: 160, every: 700ms, body-bytes: 200, kinds: [] }
warm-up: 10s
heal: 66s
faults:
  - { fault: cut, from: node-0, to: node-1, both: true, only: streams, at: 14s, lasts: 46s }
expect: { failed: 102, median: 500ms, p99: 25s, max: 25s }
