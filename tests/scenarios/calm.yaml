# A steady load of ten requests per second without faults, as a baseline for the other scenarios.
seed: 1
shape:
  agents: 3
  endpoints: 2
  clients: 2
load:
  requests: 300
  every: 200ms
  body-bytes: 20000
  kinds: [slow-writer, slow-reader, upgrade, expects, interim, early]
heal: 30s
faults: []
expect: { failed: 0, median: 30ms, p99: 500ms, max: 500ms }
