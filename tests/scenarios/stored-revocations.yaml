# An operator revokes the tokens of two agents while the nodes' disks are full, fail and are slow,
# and removes one revocation again. All nodes lose power twice. Their clocks differ by up to 10 s.
seed: 1
shape:
  nodes: 3
  workers: 1
  agents: 3
  endpoints: 1
  clients: 1
  token-lifetime: 1day
  history: true
  disk: true
  clock-skew: 5s
  operator: true
  cluster-queries: true
load: { requests: 130, every: 1s, body-bytes: 200, kinds: [] }
warm-up: 10s
heal: 140s
faults:
  - { fault: disk, who: nodes, how: full, at: 28s, lasts: 5s }
  - { fault: revoke, who: agent-0, at: 30s, back: 100s }
  - { fault: disk, who: nodes, how: errors, at: 38s, lasts: 10s }
  - { fault: disk, who: nodes, how: slow, at: 50s, lasts: 20s }
  - { fault: revoke, who: agent-1, at: 51s, back: 39s, removed: true }
  - { fault: crash, who: agent-2, at: 57s, back: 1s }
  - { fault: power-loss, who: nodes, at: 60s, back: 5s }
  - { fault: power-loss, who: node-2, at: 75s, back: 20s }
  - { fault: disk, who: nodes, how: slow, at: 89s, lasts: 5s }
  - { fault: power-loss, who: nodes, at: 110s, back: 2s }
  - { fault: disk, who: nodes, how: errors, at: 113s, lasts: 20s }
expect: { failed: 15, median: 30ms, p99: 12s, max: 30s }
