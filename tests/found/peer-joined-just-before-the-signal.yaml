# A peer rejoins between a round of checks and a node's signal. The node drains as a member of a
# cluster, and may wait for its connections with closed ports.
seed: 2
shape: { nodes: 2, agents: 2, endpoints: 2, clients: 1, lanes: 64, drain-delay: 0s }
load: { requests: 100, every: 200ms, body-bytes: 200, kinds: [upgrade, slow-writer] }
warm-up: 5s
faults:
  - { fault: stop, who: node-0, at: 15s, back: 0s }
  - { fault: stop, who: node-1, at: 15500ms, back: 0s }
