# All links have high latency and low bandwidth, and lose packets in bursts of ten.
seed: 1
shape:
  agents: 2
  endpoints: 1
  clients: 2
link:
  latency: 150ms
  jitter: 50ms
  loss: 0.02
  burst: 10
  rate: 200000
  window: 65536
load:
  requests: 120
  every: 500ms
  body-bytes: 50000
  kinds: [upgrade, early, interim]
heal: 1m
faults: []
expect: { failed: 0, median: 2s, p99: 4s, max: 5s }
