# Sixteen nodes and forty agents start at once, with no existing cluster state. The nodes discover
# each other through a DNS name that resolves to all of them. Later all nodes crash and must form
# the cluster again. Each time, clients and agents wait for up to 3 s, until all seeds have answered.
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
expect: { failed: 25, median: 30ms, p99: 3s, max: 3500ms }
