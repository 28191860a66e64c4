# A node restarts during a partition, without a watermark of the other nodes. It meets them too
# briefly to learn of their records, and must still warn when it reads over 2 s later.
seed: 826451
shape: { nodes: 3, workers: 1, agents: 1, client-only-nodes: 1, shortcut-requests: 3, endpoints: 1, clients: 1, lanes: 1, keys: true, history: true, disk: true, token-lifetime: 40s, operator: true, cluster-queries: true, tenants: true, public-ports: true, window-bytes: 4096, join: name }
link: { latency: 20ms, rate: 100000000 }
load: { requests: 360, only: [365], every: 250ms, small: 0.94, kinds: [] }
warm-up: 15s
heal: 50s
faults:
  - { fault: crash, who: node-2, at: 17s 989ms 904us 981ns, back: 2s 480ms }
  - { fault: cut, from: "node-0,node-1", to: node-2, both: true, at: 47s 176ms 239us 281ns, lasts: 4s 492ms 132us 221ns }
  - { fault: cut, from: node-0, to: node-2, both: true, at: 385ms 4us 699ns, lasts: 15s 483ms 118us 577ns }
  - { fault: cut, from: "node-0,node-1", to: node-2, both: true, at: 11s 928ms 252us 4ns, lasts: 34s 363ms 878us 105ns }
  - { fault: crash, who: service-0, at: 15s 453ms 620us 500ns, back: 245ms 137us 555ns }
