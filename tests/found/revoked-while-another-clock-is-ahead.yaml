# One of three clocks is ten minutes ahead, so every node postdates a revocation. The agent's new
# token is refused until the operator removes the revocation.
seed: 2
shape: { nodes: 3, agents: 1, endpoints: 1, clients: 1, operator: true, token-lifetime: 4m }
load: { requests: 4, late: 2, body-bytes: 200, kinds: [] }
warm-up: 5s
heal: 40s
faults:
  - { fault: wrong-date, who: node-0, at: 10s, lasts: 20s, by: 10m }
  - { fault: revoke, who: agent-0, at: 20s, back: 5s }
