# A node becomes the last one after only one of its workers has stopped listening. Its ports are
# still open, so it may wait for a long request.
seed: 10
shape: { nodes: 2, agents: 2, clients: 1, lanes: 64, drain-delay: 1s }
load: { requests: 100, every: 200ms, body-bytes: 200 }
warm-up: 5s
faults:
  - { fault: stop, who: node-0, at: 15s, back: 3s }
  - { fault: stop, who: node-1, at: 19s 100ms, back: 3s }
