# The second agent of a private endpoint is open, so it stays outranked. The problem `open_standby`
# describes a current setting, and must not count as stale.
seed: 10800000282
shape: { nodes: 1, workers: 1, agents: 2, tunnels: 2, endpoints: 1, clients: 1, tls: true, tcp: true, tcp-ways: [websocket], private: true, token-lifetime: 4m, operator: true, cluster-queries: true }
load: { requests: 24, late: 6, only: [29] }
warm-up: 0s
heal: 1m
