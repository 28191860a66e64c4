# Sixteen nodes and forty agents start at once, with no existing cluster state. The nodes discover
# each other through a DNS name that resolves to all of them. Later all nodes crash and must form
# the cluster again. Each time, they refuse clients and agents until all their seeds have answered.
seed: 1
shape:
  nodes: 16
  agents: 40
  endpoints: 8
  clients: 2
  join: name
load:
  requests: 580
  every: 200ms
  body-bytes: 5000
  kinds: []
heal: 60s
faults:
  - { fault: crash, who: nodes, at: 30s, back: 2s }
expect: { failed: 90, median: 30ms, p99: 500ms, max: 750ms }
