# The only other node accepts one connection per second, and agents that already have a tunnel there
# compete for them. The draining node must keep waiting although no agent moves for 12 s.
seed: 700145
shape: { nodes: 3, workers: 1, agents: 15, client-only-nodes: 1, shortcut-requests: 1, endpoints: 15, clients: 1, lanes: 8, keys: true, tls: true, token-lifetime: 4m, operator: true, cluster-queries: true, tenants: true, public-ports: true, accept-every: 984ms, drain-delay: 0s, join: name, name-bytes: 64 }
link: { latency: 20us, jitter: 200ns }
load: { requests: 360, only: [240, 272, 273], every: 152ms 777us 777ns, small: 0.8, kinds: [pipelined, expects, early, service-closes, service-babbles, service-hangs, unauthorized] }
warm-up: 5s
heal: 49s
faults:
  - { fault: stop, who: node-0, at: 10s 567ms, back: 1s }
  - { fault: stop, who: node-1, at: 16s 504ms, back: 1s }
