# Five nodes behind a load balancer restart gracefully, one after another, under load. No request
# may be lost.
seed: 1
shape:
  nodes: 5
  agents: 6
  endpoints: 2
  clients: 2
  balancer: true
load:
  requests: 2700
  every: 200ms
  body-bytes: 50000
  kinds: [slow-writer, slow-reader, upgrade]
warm-up: 16s
heal: 5m
faults:
  - { fault: stop, who: nodes, at: 40s, back: 1s, apart: 50s }
expect: { failed: 0, median: 50ms, p99: 500ms, max: 750ms }
