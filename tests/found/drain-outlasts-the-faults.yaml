# A TCP client pauses, so its node is still draining long after `heal`. The node's 503 on `/ready`
# is correct, and the checker of status queries must accept it.
seed: 403154774664
shape: { nodes: 3, workers: 1, agents: 2, client-only-nodes: 1, shortcut-requests: 1, endpoints: 1, clients: 1, lanes: 1, zones: 1, tls: true, tcp: true, tcp-ways: [websocket, fixed-port, postgres], operator: true, cluster-queries: true, drain-delay: 0s, grace-period: 1m, join: name, rules-every: 2s }
load: { requests: 24, late: 6, only: [2], every: 0s, body-bytes: 100, kinds: [] }
warm-up: 15s
heal: 1m
faults:
  - { fault: stop, who: node-1, at: 38s 421ms, back: 0s }
