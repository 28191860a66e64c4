# A node that had left waited for its crashed peer, and the checker required it to serve.
seed: 1
shape: { init: true, nodes: 2, agents: 2, endpoints: 1, clients: 2 }
load: { requests: 10, every: 15s, kinds: [] }
warm-up: 22s
heal: 145s
faults:
  - { fault: stop, who: node-0, at: 25s, back: 60s }
  - { fault: crash, who: node-1, at: 70s, back: 70s }
