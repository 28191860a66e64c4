# One node was paused while the others learned that a member had died. It then suspected that
# member, but no other node confirmed the suspicion, so a minute later it still considered the
# member alive.
seed: 48
shape:
  nodes: 100
  workers: 1
  agents: 1
  endpoints: 1
  clients: 1
  lanes: 1
  zones: 1
  keys: true
  balancer: false
  operator: false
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
  jitter: 5ms
  zone-latency: 2ms
  loss: 0.0
  burst: 1
  duplicate: 0.0
  reorder: 0.0
  corrupt: 0.0
  mtu: 1400
  rate: 0
  queue: 262144
  window: 0
load:
  requests: 24
  late: 6
  only:
  - 20
  every: 0s
  body-bytes: 100
  kinds: []
warm-up: 15s
heal: 1m
patience: 5m
faults:
- fault: pause
  who: node-64
  at: 20s 342ms 895us 786ns
  lasts: 14s 641ms
- fault: crash
  who: node-83
  at: 23s 684ms 328us 792ns
  back: 0s
  renamed: true
