# Both nodes drain, and one has forwarded an upgraded connection to the other. That node must not
# wait for the connection with closed ports.
seed: 4
shape: { nodes: 2, agents: 2, clients: 1, lanes: 64, drain-delay: 1s }
load: { requests: 100, every: 200ms, body-bytes: 200 }
warm-up: 5s
faults:
  - { fault: stop, who: node-0, at: 15s, back: 3s }
  - { fault: stop, who: node-1, at: 15s 100ms, back: 3s }
