# All machines lose power permanently. Each request takes two minutes to fail at its client, and the
# last request must still be sent.
seed: 56398
shape: { nodes: 13, workers: 1, agents: 1, endpoints: 1, clients: 1, lanes: 1, drain-delay: 0s }
load: { only: [15, 19, 23] }
warm-up: 5s
faults:
  - { fault: power-loss, who: nodes, at: 0s }
