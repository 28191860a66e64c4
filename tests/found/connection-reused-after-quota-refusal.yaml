# A client sends its next request right after a 429 for the connection quota. The node closes that
# connection, so the response must have `Connection: close`.
seed: 527993045123
shape: { nodes: 1, workers: 1, agents: 1, tunnels: 1, endpoints: 1, clients: 1, lanes: 2, quotas: { proxy.quota.address.connections: 1 }, retry-for: 0s, shortcut-requests: 1000, join: first, drain-delay: 0s }
load: { requests: 24, late: 6, only: [0, 1, 3, 4], every: 0s, body-bytes: 100, kinds: [] }
warm-up: 5s
heal: 1m
