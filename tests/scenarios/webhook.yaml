# Agents go offline for different reasons, and the node that sends the webhook dies during one of
# the outages. The history must name each reason, and the webhook must report each long outage once.
seed: 1
shape: { nodes: 3, workers: 1, agents: 4, endpoints: 4, clients: 1, history: true }
load: { requests: 160, every: 1s, body-bytes: 200, kinds: [] }
warm-up: 10s
heal: 170s
faults:
  - { fault: crash, who: agent-0, at: 20s, back: 120s }
  - { fault: power-loss, who: agent-1, at: 20s, back: 120s }
  - { fault: stop, who: agent-2, at: 20s, back: 120s }
  - { fault: crash, who: agent-3, at: 20s, back: 3s }
  - { fault: crash, who: node-0, at: 60s, back: 30s }
  - { fault: crash, who: node-1, at: 100s, back: 10s }
  - { fault: crash, who: node-2, at: 145s, back: 10s }
expect: { failed: 113, median: 500ms, p99: 20s, max: 25s }
