# All nodes lose power permanently, and one client's requests are queued behind each other. The run
# must continue until the last request has been sent and has finished.
seed: 55713
shape: { nodes: 9, workers: 1, agents: 2, endpoints: 2, clients: 1, lanes: 1, keys: true, operator: true, drain-delay: 0s }
link: { latency: 20us, jitter: 20us, loss: 0.01, rate: 1000000 }
load: { requests: 24, late: 6, only: [15, 17, 19, 23], every: 0s, body-bytes: 200000, kinds: [] }
warm-up: 15s
heal: 1m
faults:
  - { fault: refuse, who: agent-1, dial: 0 }
  - { fault: power-loss, who: nodes, at: 21s 255ms 729us 398ns }
  - { fault: stall, who: agent-1, dial: 2, way: down, byte: 159, lasts: 15s 177ms 926us 22ns }
