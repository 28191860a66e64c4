# A new node is cut off, and is stopped before it has joined. It must not answer from its empty
# records.
seed: 1
shape: { nodes: 2, node-added-at: 56s, init: true, tenants: true }
load: { requests: 1, late: 0, kinds: [] }
heal: 64s
faults:
- { fault: cut, from: node-1, to: nodes, both: true, at: 56s, lasts: 8s }
- { fault: stop, who: node-1, at: 59s, back: 1s }
