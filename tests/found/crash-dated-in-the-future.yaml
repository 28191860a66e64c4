# A node whose date is 30 days ahead records the crash of another node. That crash must not keep the
# problem `crash_loop` in the list.
seed: 11000003198
shape: { nodes: 3, init: true, workers: 2, agents: 3, tunnels: 2, endpoints: 2, clients: 3, lanes: 4, cluster-queries: true, drain-delay: 5s, join: name }
link: { latency: 20ms, jitter: 20ms, zone-latency: 2ms }
load: { requests: 1, late: 1, body-bytes: 200, kinds: [] }
warm-up: 12s
heal: 1m
faults:
  - { fault: namesake, who: node-0, of: node-1, at: 50s 93ms 610us 314ns, lasts: 5s 895ms 73us 942ns }
  - { fault: power-loss, who: nodes, at: 21s 345ms 791us 831ns, back: 1s 414ms }
  - { fault: wrong-date, who: node-2, at: 45s 918ms 745us 687ns, lasts: 8s 340ms 305us 375ns, by: 30days }
