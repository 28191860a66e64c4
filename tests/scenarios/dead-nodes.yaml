# Two of six nodes die permanently while a third is partitioned from the cluster, so it keeps
# gossiping that they are alive. The stale gossip must not revive the dead nodes, and their agents
# must reconnect elsewhere promptly.
seed: 1
shape:
  nodes: 6
  agents: 6
  endpoints: 2
  clients: 2
load:
  requests: 800
  every: 200ms
  body-bytes: 20000
  kinds: [slow-reader]
heal: 90s
faults:
  - { fault: cut, from: node-5, to: nodes, both: true, at: 10s, lasts: 60s }
  - { fault: crash, who: node-3, at: 12s }
  - { fault: power-loss, who: node-4, at: 14s }
expect: { failed: 84, median: 30ms, p99: 15s, max: 160s }
