# A node's packets were lost while it refuted its own death. It sent the refutation only once, so
# all other nodes considered it dead for the rest of the run.
seed: 11
shape:
  nodes: 100
  workers: 3
  agents: 1
  endpoints: 1
  clients: 1
  lanes: 1
  zones: 1
  keys: true
  balancer: false
  operator: true
  retires-late: 3s
  drain-delay: 0s
  grace-period: 1m
  window-bytes: 4096
  outbox-bytes: 262144
  join: first
  gossip-only: true
  name-bytes: 0
  remembered: 1day
  mixed: false
link:
  latency: 20us
  jitter: 20us
  zone-latency: 2ms
  loss: 0.05
  burst: 1
  duplicate: 0.0
  reorder: 0.0
  corrupt: 0.0
  mtu: 1400
  rate: 1000000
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
  - pipelined
  - half-close
  - expects
  - service-cuts
  - service-babbles
warm-up: 0s
heal: 1m
patience: 5m
faults:
- fault: slow
  who: node-12
  at: 1s 339ms 219us 906ns
  lasts: 1s 926ms 485us 957ns
  times: 30
- fault: cut
  from: node-93
  to: nodes
  at: 1s 7ms 724us 215ns
  lasts: 9s 901ms 624us 190ns
- fault: cut
  from: nodes
  to: nodes
  both: true
  only: streams
  at: 53s 949ms 383us 615ns
  lasts: 5s 699ms 501us 512ns
- fault: cut
  from: node-51
  to: node-34
  both: true
  only: streams
  at: 821ms 100us 187ns
  lasts: 40s 470ms 329us 936ns
- fault: cut
  from: node-78
  to: node-49
  both: true
  only: streams
  at: 1s 601ms 14us 81ns
  lasts: 2s 63ms 507us 842ns
- fault: cut
  from: node-72
  to: node-79
  both: true
  only: streams
  at: 22s 268ms 448us 648ns
  lasts: 12s 685ms 881us 89ns
- fault: cut
  from: node-56
  to: node-88
  both: true
  only: streams
  at: 374ms 917us 708ns
  lasts: 1s 12ms 500us 402ns
- fault: cut
  from: node-38
  to: node-57
  both: true
  only: streams
  at: 572ms 284us 42ns
  lasts: 31s 419ms 173us 331ns
