# Only the direction from the agent to the node fails, and the agent's send buffer is full. The
# write timeout expires before the heartbeat timeout, and must not end the TCP connections.
seed: 157856113069
shape: { nodes: 1, workers: 1, agents: 2, tunnels: 1, retry-for: 0s, shortcut-requests: 1000, endpoints: 1, clients: 2, lanes: 1, zones: 2, tcp: true, tcp-ways: [connect, websocket, fixed-port, postgres], join: first, drain-delay: 0s }
load: { requests: 24, late: 6, only: [0, 2, 4, 6, 7, 8, 10, 12, 14, 15, 16, 17, 18, 19, 20, 22], every: 300ms, body-bytes: 200000, kinds: [] }
warm-up: 5s
heal: 1m
faults:
  - { fault: cut, from: agents, to: nodes, at: 8s 757ms, lasts: 25s 621ms }
