# All nodes drain, and one restarts while the others still wait for long requests. Their agents must
# move to that node before they close their ports.
seed: 11
shape: { nodes: 3, init: true, agents: 2, clients: 1, lanes: 64, keys: true, tls: true, history: true, disk: true, acme: true, operator: true, drain-delay: 1s }
load: { requests: 100, every: 200ms, body-bytes: 200 }
warm-up: 12s
faults:
  - { fault: stop, who: node-0, at: 15s, back: 3s }
  - { fault: stop, who: "node-1,node-2", at: 17s 100ms, back: 3s }
