# All nodes crash under load and restart with their history. They hold requests until the agents
# are back.
seed: 1
shape: { nodes: 3, workers: 2, agents: 2, endpoints: 2, clients: 2, disk: true, history: true }
load: { requests: 400, every: 200ms, body-bytes: 2000 }
warm-up: 2s
heal: 45s
faults:
  - { fault: crash, who: nodes, at: 20s, back: 4s }
expect: { failed: 78, median: 50ms, p99: 10s, max: 12s }
