# A node crashes, and misses a revocation that the other two nodes store. Those lose power, and the
# first node restarts alone. It admits nobody until one of the others is back. Later, all nodes
# crash together.
seed: 1
shape: { nodes: 3, workers: 1, agents: 2, endpoints: 1, clients: 1, token-lifetime: 1day, disk: true, operator: true }
load: { requests: 115, every: 1s, body-bytes: 200, kinds: [] }
warm-up: 10s
heal: 125s
faults:
  - { fault: crash, who: node-2, at: 15s, back: 30s }
  - { fault: revoke, who: agent-0, at: 25s }
  - { fault: power-loss, who: node-0, at: 40s, back: 50s }
  - { fault: power-loss, who: node-1, at: 40s, back: 25s }
  - { fault: crash, who: nodes, at: 110s, back: 2s }
expect: { failed: 35, median: 30ms, p99: 30s, max: 30s }
