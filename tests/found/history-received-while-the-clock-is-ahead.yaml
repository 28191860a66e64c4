# A node receives an endpoint's record while its clock is ahead by more than the history's retention.
# The node must use the record once its clock is correct again.
seed: 38
shape: { nodes: 3, workers: 1, agents: 1, endpoints: 1, clients: 1, history: true }
load: { only: [0] }
warm-up: 5s
faults:
  - { fault: crash, who: agent-0, at: 10s, back: 5s }
  - { fault: wrong-date, who: node-2, at: 12s, lasts: 20s, by: 30days }
