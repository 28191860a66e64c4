# An upgraded TLS connection ends while the node's send buffer has no room for `close_notify`. The
# client must still see a clean end.
seed: 11000000038
shape: { nodes: 3, node-added-at: 14s 469ms 663us 419ns, init: true, workers: 1, agents: 2, tunnels: 1, retry-for: 0s, shortcut-requests: 1000, endpoints: 2, clients: 3, lanes: 2, zones: 2, keys: true, tls: true, health-checks: true, history: true, disk: true, clock-skew: 2s, udp: true, acme: true, operator: true, login: true, drain-delay: 5s, window-bytes: 65536, join: name }
link: { latency: 500us, jitter: 125us, zone-latency: 2ms, rate: 1000000 }
load: { requests: 72, late: 6, only: [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 31, 32, 33, 34, 35, 36, 37], every: 2s, body-bytes: 200000, kinds: [client-aborts, slow-writer, slow-reader, pipelined, half-close, expects, upgrade, early, service-cuts, service-hangs] }
warm-up: 12s
heal: 40s
faults:
  - { fault: stop, who: node-0, at: 37s 632ms 182us 616ns, back: 2s 26ms 111us 382ns }
  - { fault: stop, who: node-0, at: 17s 882ms 446us 555ns, back: 3s }
