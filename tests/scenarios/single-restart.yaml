# The only server restarts four times under load, while upgraded connections are open. It serves until
# just before each exit, and the next process holds requests until the agents are back.
seed: 1
shape: { nodes: 1, workers: 2, agents: 2, endpoints: 2, clients: 2, disk: true, history: true }
load: { requests: 500, every: 200ms, body-bytes: 2000, kinds: [upgrade, slow-reader] }
warm-up: 2s
heal: 55s
faults:
  - { fault: stop, who: nodes, at: 6s, back: 100ms }
  - { fault: stop, who: nodes, at: 18s, back: 3s }
  - { fault: stop, who: nodes, at: 32s, back: 1s }
  - { fault: stop, who: nodes, at: 44s, back: 100ms }
expect: { failed: 72, median: 30ms, p99: 12s, max: 12s }
