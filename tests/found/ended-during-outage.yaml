# The service ends a half-closed TCP connection just after the agent's network has failed. The agent
# must hold the tunnel until the last bytes have arrived.
seed: 305
shape: { nodes: 2, workers: 1, agents: 1, tunnels: 2, client-only-nodes: 1, shortcut-requests: 3, endpoints: 1, clients: 1, lanes: 1, tls: true, tcp: true, tcp-ways: [connect, websocket, fixed-port, passthrough], join: first, drain-delay: 0s }
load: { requests: 24, late: 6, only: [0, 2, 6], every: 300ms, body-bytes: 100, kinds: [] }
warm-up: 5s
heal: 1m
faults:
  - { fault: cut, from: agents, to: nodes, at: 7s 443ms, lasts: 28s 322ms }
