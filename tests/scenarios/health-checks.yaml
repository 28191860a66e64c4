# Agents check their services. One service is sick, then another crashes, and finally all are sick.
# Clients also use a node without agents, which learns of the agents' health through gossip.
seed: 1
shape: { nodes: 3, client-only-nodes: 1, agents: 2, endpoints: 1, clients: 3, health-checks: true }
load: { requests: 600, every: 400ms, body-bytes: 200, kinds: [] }
warm-up: 25s
heal: 110s
faults:
  - { fault: sick, who: service-0, at: 30s, lasts: 20s }
  - { fault: crash, who: service-1, at: 60s, back: 12s }
  - { fault: sick, who: services, at: 80s, lasts: 15s }
expect: { failed: 133, median: 10ms, p99: 500ms, max: 750ms }
