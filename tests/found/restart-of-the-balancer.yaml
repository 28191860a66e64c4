# The load balancer is down for 5 s. The agent backs off meanwhile, so it returns some seconds later.
seed: 1
shape: { nodes: 2, agents: 1, endpoints: 1, clients: 1, balancer: true }
load: { requests: 300, every: 100ms, body-bytes: 100, kinds: [] }
warm-up: 16s
faults:
  - { fault: crash, who: balancer, at: 20s, back: 5s }
