# The first DNS lookups of the seeds get no response. The nodes must repeat them and find each other.
seed: 912110
shape: { nodes: 2, workers: 1, agents: 1, endpoints: 1, clients: 1, join: name }
load: { only: [0] }
faults:
  - { fault: names, who: nodes, at: 0s, lasts: 2s, answer: never }
