# The only node that returns accepts no agents, so requests cannot succeed after the faults heal.
seed: 912997
shape: { nodes: 3, workers: 1, agents: 1, endpoints: 1, clients: 1, client-only-nodes: 1 }
load: { requests: 1 }
warm-up: 5s
faults:
  - { fault: power-loss, who: nodes, at: 0s }
  - { fault: recycled, who: node-2, at: 0s, lasts: 0s }
