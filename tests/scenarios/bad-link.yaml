# For a minute, the link between two of five nodes loses half of its packets and delays the rest.
# The other nodes can reach both, so neither may be declared dead, and few requests are affected.
seed: 1
shape:
  nodes: 5
  agents: 5
  endpoints: 2
  clients: 2
load:
  requests: 800
  every: 200ms
  body-bytes: 20000
  kinds: [upgrade]
warm-up: 3s
heal: 90s
faults:
  - { fault: weather, from: node-0, to: node-1, both: true, at: 10s, lasts: 60s, link: { loss: 0.5, latency: 200ms } }
expect: { failed: 4, median: 30ms, p99: 1s, max: 30s }
