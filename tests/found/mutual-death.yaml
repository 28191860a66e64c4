# The two halves of a cluster consider each other dead, and no other node remains. Each node sent
# its refutation only to members that it considered alive.
seed: 3
shape:
  nodes: 9
  keys: true
  agents: 6
  endpoints: 3
  clients: 2
  balancer: true
load:
  requests: 100
  every: 1s
heal: 170s
patience: 20m
faults:
  - { fault: stop, who: "node-0,node-1,node-2", at: 15s }
  - { fault: cut, from: "node-3,node-4,node-5", to: "node-6,node-7,node-8", both: true, at: 60s, lasts: 100s }
