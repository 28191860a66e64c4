# One seed is gone for good, and the other nodes restart without state. They must admit nobody until
# that seed returns, and then recover.
seed: 1
shape: { nodes: 3, agents: 2, endpoints: 1, clients: 1 }
load: { requests: 100, every: 500ms, body-bytes: 200, kinds: [] }
warm-up: 5s
faults:
  - { fault: crash, who: node-2, at: 8s }
  - { fault: crash, who: "node-0,node-1", at: 12s, back: 1s }
