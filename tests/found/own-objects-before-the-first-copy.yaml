# A new node accepts a change while it is isolated. It must still admit nobody while it copies the
# cluster's rules.
link:
  jitter: 20ms
  latency: 20ms
  rate: 1000000
load:
  connections: 64
  kinds:
  - slow-writer
  - pipelined
  - half-close
  - expects
  - events
  - early
  - service-cuts
  - service-babbles
seed: 2011048
shape:
  acme: true
  agents: 2
  clients: 3
  disk: true
  history: true
  init: true
  keys: true
  lanes: 2
  node-added-at: 44s 24ms 122us 287ns
  nodes: 4
  operator: true
  production-order: true
  tenants: true
  tls: true
  udp: true
  workers: 3
  zones: 2
warm-up: 12s
faults:
- fault: crash
  who: node-0
  at: 39s 924ms 480us 530ns
  back: 18s 575ms 375us 205ns
- fault: crash
  who: node-0
  at: 46s 873ms 948us 503ns
  back: 863ms 642us 920ns
- fault: stall
  who: agents
  dial: 0
  way: up
  byte: 58699
- fault: pause
  who: nodes
  at: 29s 516ms 427us 904ns
  lasts: 2s 805ms 924us 611ns
- fault: names
  who: nodes
  at: 49s 885ms 328us 249ns
  lasts: 208ms 508us 494ns
  answer: own
- fault: renewal
  who: node-0
  at: 20s 501ms 785us 613ns
- fault: disk
  who: node-2
  how: slow
  at: 17s 564ms 539us 986ns
  lasts: 4s 453ms 818us 640ns
- fault: disk
  who: node-3
  how: full
  at: 17s 564ms 539us 986ns
  lasts: 4s 573ms 875us 872ns
- fault: crash
  who: node-3
  at: 22s 993ms 387us 254ns
  back: 1s 602ms
- fault: cut
  from: nodes
  to: ca
  both: true
  only: datagrams
  at: 21s 955ms 127us 513ns
  lasts: 3s 746ms 126us 19ns
- fault: overload
  who: node-0
  at: 46s 755ms 755us 845ns
  lasts: 12s 710ms 216us 847ns
- fault: cut
  from: node-3
  to: nodes
  both: true
  at: 44s 24ms 122us 287ns
  lasts: 18s
