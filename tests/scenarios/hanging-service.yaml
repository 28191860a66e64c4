# A service freezes for 42 s, and a node crashes and returns under another name. The list of problems
# must name the endpoint meanwhile, and must be empty afterward.
seed: 1
shape:
  nodes: 3
  workers: 1
  agents: 2
  endpoints: 2
  clients: 2
  lanes: 16
  history: true
  operator: true
  cluster-queries: true
load: { requests: 120, every: 1s, body-bytes: 200, kinds: [] }
warm-up: 10s
heal: 70s
faults:
  - { fault: pause, who: service-0, at: 14s, lasts: 42s }
  - { fault: crash, who: node-2, at: 57s, back: 8s, renamed: true }
expect: { failed: 24, median: 300ms, p99: 35s, max: 35s }
