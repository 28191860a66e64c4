# A node that had already sent its final message offered its pending data to another node again,
# from the beginning, because it had stopped tracking what had been sent.
seed: 3628
shape:
  nodes: 6
  workers: 1
  agents: 3
  endpoints: 2
  clients: 1
  lanes: 2
  zones: 2
  keys: false
  balancer: true
  operator: false
  retires-late: 3s
  drain-delay: 5s
  grace-period: 1m
  window-bytes: 4096
  outbox-bytes: 262144
  join: name
  gossip-only: false
  name-bytes: 64
  remembered: 1day
  mixed: false
link:
  latency: 500us
  jitter: 5us
  zone-latency: 2ms
  loss: 0.05
  burst: 1
  duplicate: 0.0
  reorder: 0.0
  corrupt: 0.0
  mtu: 1400
  rate: 100000000
  queue: 262144
  window: 0
load:
  requests: 24
  late: 6
  only: []
  every: 0s
  body-bytes: 200000
  kinds:
  - client-aborts
  - slow-writer
  - expects
  - upgrade
  - early
  - interim
  - service-babbles
warm-up: 16s
heal: 1m
patience: 5m
faults:
- fault: stall
  who: client-0
  dial: 2
  way: down
  byte: 27
  lasts: 267ms 74us 427ns
- fault: refuse
  who: node-2
  dial: 0
- fault: slow
  who: agent-1
  at: 22s 953ms 811us 917ns
  lasts: 26s 825ms 579us 53ns
  times: 3
- fault: crash
  who: node-0
  at: 46s 134ms 418us 971ns
  back: 245ms 886us 210ns
  renamed: true
- fault: crash
  who: agent-2
  at: 91ms
- fault: refuse
  who: client-0
  dial: 3
- fault: refuse
  who: node-0
  dial: 0
- fault: stall
  who: agent-1
  dial: 7
  way: up
  byte: 2821
  lasts: 323ms 14us 44ns
- fault: pause
  who: node-4
  at: 1s 91ms 429us 822ns
  lasts: 2s 95ms 640us 114ns
- fault: cut
  from: node-0,node-1,node-2,node-3,node-4
  to: node-5
  both: true
  at: 256ms 270us 552ns
  lasts: 2s 251ms 413us 134ns
- fault: cut
  from: node-2
  to: node-0
  both: true
  at: 16s 971ms 608us 595ns
  lasts: 29s 115ms 599us 268ns
