# One tenant owns three endpoints. The paused downloads of one took the tenant's share of the memory,
# and a small request for another was refused.
seed: 1
shape:
  nodes: 2
  agents: 3
  endpoints: 3
  lanes: 24
  streams: 8
  memory-limit: 524288
  keys: true
  operator: true
  tenants: true
  token-lifetime: 4m
link: { window: 16384 }
load: { requests: 96, every: 250ms, body-bytes: 20000, kinds: [], greedy-endpoints: 1, paused-endpoints: 1 }
warm-up: 5s
