# An isolated node declares the other two dead just before the partition ends. They must not close
# the links between them, on which responses are under way.
seed: 2
shape: { nodes: 3, agents: 3, endpoints: 3, clients: 3, tunnels: 1, lanes: 16 }
load: { requests: 600, every: 200ms, body-bytes: 200, kinds: [events] }
warm-up: 5s
faults:
  - { fault: cut, from: node-1, to: nodes, both: true, at: 10s, lasts: 25s }
