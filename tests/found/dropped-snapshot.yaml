# Two snapshots of one log are fetched in a row, and a response for the first snapshot arrives late.
# It was mistaken for the first page of the second snapshot, so the entries before it were missing.
seed: 577
shape:
  nodes: 3
  workers: 1
  agents: 1
  endpoints: 1
  clients: 1
  lanes: 1
  zones: 1
  keys: true
  balancer: false
  retires-late: 3s
  drain-delay: 0s
  grace-period: 1m
  window-bytes: 65536
  outbox-bytes: 262144
  join: first
  gossip-only: true
  name-bytes: 0
  remembered: 1day
  mixed: false
link:
  latency: 20ms
  jitter: 20ms
  zone-latency: 2ms
  loss: 0.0
  burst: 1
  duplicate: 0.0
  reorder: 0.0
  corrupt: 0.0
  mtu: 1400
  rate: 0
  queue: 262144
load:
  requests: 24
  late: 6
  only:
  - 29
  every: 0s
  body-bytes: 100
  kinds: []
warm-up: 15s
heal: 1m
patience: 5m
faults:
- fault: crash
  who: node-0
  at: 5s 526ms 971us 128ns
  back: 1s
  renamed: true
- fault: clock-back
  who: node-1
  at: 1ms
  by: 30s
- fault: crash
  who: node-1
  at: 713ms 916us 33ns
  back: 5s
- fault: churn
  who: node-1
  at: 7s 106ms 770us 141ns
  endpoints: 20000
