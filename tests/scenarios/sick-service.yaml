# One of two services responds with 503 at once, and later its machine loses power. Each agent has
# tunnels to two of three nodes. Outlier detection must keep most requests away from that service.
seed: 1
shape: { nodes: 3, agents: 2, endpoints: 1, clients: 3, lanes: 8 }
load: { requests: 1800, every: 150ms, body-bytes: 200, kinds: [] }
warm-up: 15s
heal: 110s
faults:
  - { fault: sick, who: service-0, at: 20s, lasts: 20s }
  - { fault: power-loss, who: service-0, at: 60s, back: 35s }
expect: { failed: 100, median: 15ms, p99: 500ms, max: 35s }
