# The six nodes crash in turn, ten times per second for a minute, and each is replaced by a node
# with a new name: 600 names in total. The state kept for dead members must stay bounded, and the
# live nodes must detect that all other members are dead.
seed: 1
shape:
  nodes: 6
  gossip-only: true
load:
  requests: 100
  late: 20
heal: 80s
faults:
  - { fault: turnover, who: nodes, at: 20s, lasts: 1m, every: 100ms }
