# A node of another cluster takes over the address of a member that has not been declared dead yet.
# A cluster-wide query must list the member as missing, and must not include the other node's data.
seed: 4
shape: { nodes: 2, workers: 1, agents: 1, endpoints: 1, clients: 1, operator: true, cluster-queries: true }
load: { only: [0] }
warm-up: 5s
heal: 60s
faults:
  - { fault: recycled, who: node-0, at: 6s, lasts: 6s }
  - { fault: recycled, who: node-0, at: 16s, lasts: 6s }
  - { fault: recycled, who: node-0, at: 26s, lasts: 6s }
  - { fault: recycled, who: node-0, at: 36s, lasts: 6s }
  - { fault: recycled, who: node-0, at: 46s, lasts: 6s }
