# One of two nodes had left. The other restarted while a request for endpoint-0 hung, and refused
# all clients until that request ended.
seed: 1
shape: { nodes: 2, disk: true, agents: 2, endpoints: 2, clients: 1, lanes: 64, drain-delay: 1s }
load: { requests: 100, every: 500ms, body-bytes: 200, kinds: [], greedy-endpoints: 1 }
warm-up: 5s
faults:
  - { fault: stop, who: node-1, at: 6s }
  - { fault: stop, who: node-0, at: 20s, back: 0s }
