# The only service of an endpoint is down for two seconds. Its agent holds the requests that arrive
# meanwhile, so only those that the service was handling fail.
seed: 1
shape:
  nodes: 2
  agents: 1
  endpoints: 1
  clients: 2
  retry-for: 5s
load:
  requests: 160
  every: 200ms
  body-bytes: 100000
  kinds: [upgrade]
heal: 30s
warm-up: 11s
faults:
  - { fault: crash, who: service-0, at: 16s, back: 2s }
expect: { failed: 5, median: 75ms, p99: 3s, max: 3s }
