# A partition splits the cluster for longer than nodes remember dead members, so each half forgets
# the other. The halves must still merge afterward.
seed: 1
shape:
  nodes: 6
  gossip-only: true
  zones: 2
  remembered: 1m
load:
  requests: 100
  late: 20
heal: 7m
faults:
  - { fault: cut, from: zone-0, to: zone-1, both: true, at: 30s, lasts: 6m }
