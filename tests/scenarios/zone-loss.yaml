# There are two zones. zone-1 contains every second agent and its service, and zone-0 contains
# node-0 and the client. Both zones have agents for the endpoint, so requests should fail over to
# the remaining agents.
seed: 1
shape:
  agents: 4
  endpoints: 1
  clients: 1
  zones: 2
load:
  requests: 1200
  every: 100ms
  body-bytes: 20000
  kinds: [slow-writer, upgrade]
heal: 2m
faults:
  - { fault: power-loss, who: zone-1, at: 30s, back: 1m }
expect: { failed: 11, median: 25ms, p99: 450ms, max: 21s }
