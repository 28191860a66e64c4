# A node whose date is 30 days ahead records three crashes of another node. Those crashes must not
# keep the problem `crash_loop` in the list.
seed: 1
shape: { nodes: 2, workers: 1, agents: 1, endpoints: 1, clients: 1, cluster-queries: true, history: true, operator: true }
load: { requests: 1, late: 1, body-bytes: 200, kinds: [] }
warm-up: 12s
heal: 1m
faults:
  - { fault: wrong-date, who: node-0, at: 15s, lasts: 60s, by: 30days }
  - { fault: crash, who: node-1, at: 20s, back: 9s }
  - { fault: crash, who: node-1, at: 35s, back: 9s }
  - { fault: crash, who: node-1, at: 50s, back: 9s }
