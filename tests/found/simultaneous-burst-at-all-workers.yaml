# A burst reaches all workers before they have exchanged their usage. The workers must not admit
# one bucket each.
seed: 9200000026
shape: { nodes: 1, workers: 3, agents: 1, tunnels: 2, endpoints: 1, clients: 2, lanes: 1, http2: true, tcp: true, tcp-ways: [fixed-port], udp: true, quotas: { proxy.quota.endpoint.requests: 4 }, retires-late: 3s, drain-delay: 0s, window-bytes: 65536, production-order: true }
load: { requests: 24, late: 6, only: [0, 1, 2, 6, 7, 8, 9, 10, 11, 12, 13], every: 0s, body-bytes: 100, kinds: [] }
warm-up: 1s
heal: 1m
