# The two halves of a cluster consider each other dead, and no other node remains. Each node sent
# its refutation only to members that it considered alive.
seed: 1
shape:
  nodes: 5
  gossip-only: true
  keys: false
link: { mtu: 20 }
load:
  requests: 20
  late: 5
heal: 3m
faults:
  - { fault: power-loss, who: node-0, at: 15s }
  - { fault: power-loss, who: node-1, at: 16s }
  - { fault: power-loss, who: node-2, at: 17s }
  - { fault: cut, from: node-3, to: node-4, both: true, at: 60s, lasts: 100s }
