# Two revocations arrive while the disk of one node is slow. The other nodes must not confirm them
# without a warning before that node has stored them.
seed: 1
shape: { nodes: 3, workers: 1, agents: 3, endpoints: 1, clients: 1, token-lifetime: 1day, disk: true, operator: true }
load: { requests: 10, every: 1s, body-bytes: 200, kinds: [] }
warm-up: 10s
heal: 40s
faults:
  - { fault: disk, who: node-1, how: slow, at: 15s, lasts: 20s }
  - { fault: revoke, who: agent-0, at: 17s }
  - { fault: revoke, who: agent-1, at: 26s }
