# Replayed datagrams revived a node behind a partition, and reads lacked its rule without a warning.
seed: 100276
shape:
  nodes: 3
  node-added-at: 0s
  init: false
  workers: 2
  agents: 2
  tunnels: 1
  retry-for: 0s
  client-only-nodes: 0
  shortcut-requests: 1000
  endpoints: 1
  clients: 1
  lanes: 6
  zones: 2
  keys: true
  tls: true
  http2: false
  health-checks: false
  history: true
  disk: true
  clock-skew: 20s
  tcp: false
  tcp-ways: []
  proxy-protocol: false
  private: false
  udp: false
  forwarders: false
  rules-every: 0s
  quotas: {}
  acme: false
  ca-quirks: []
  acme-renewal: false
  token-lifetime: 40s
  balancer: false
  operator: true
  cluster-queries: true
  tenants: true
  public-ports: false
  login: false
  retires-late: 3s
  accept-every: 0s
  drain-delay: 5s
  grace-period: 1m
  streams: 1024
  window-bytes: 4096
  outbox-bytes: 16384
  memory-limit: 0
  join: name
  gossip-only: false
  name-bytes: 64
  remembered: 1day
  mixed: false
  production-order: false
link:
  latency: 20us
  jitter: 5us
  zone-latency: 2ms
  loss: 0.0
  burst: 1
  duplicate: 0.0
  reorder: 0.0
  corrupt: 0.0
  mtu: 1400
  rate: 1000000
  queue: 262144
  window: 0
load:
  requests: 360
  late: 6
  only:
  - 0
  - 1
  - 2
  - 3
  - 4
  - 5
  - 6
  - 7
  - 8
  - 9
  - 15
  - 16
  - 17
  - 18
  - 19
  - 30
  - 31
  - 32
  - 44
  - 45
  - 46
  - 47
  - 48
  - 49
  - 50
  - 51
  - 52
  - 53
  - 54
  - 55
  - 56
  - 57
  - 58
  - 59
  - 60
  - 61
  - 62
  - 63
  - 64
  - 65
  - 99
  - 100
  - 101
  - 102
  - 103
  - 104
  - 105
  - 106
  - 107
  - 108
  - 109
  - 110
  - 111
  - 112
  - 113
  - 114
  - 115
  - 116
  - 117
  - 118
  - 119
  - 120
  - 132
  - 133
  - 134
  - 135
  - 136
  - 137
  - 138
  - 139
  - 140
  - 141
  - 142
  - 143
  - 144
  - 145
  - 146
  - 147
  - 148
  - 149
  - 150
  - 151
  - 152
  - 153
  - 154
  - 155
  - 156
  - 157
  - 158
  - 159
  - 160
  - 161
  - 162
  - 163
  - 164
  - 165
  - 166
  - 167
  - 168
  - 169
  - 170
  - 171
  - 172
  - 173
  - 174
  - 175
  - 176
  - 177
  - 178
  - 179
  every: 152ms 777us 777ns
  body-bytes: 200000
  small: 0.94
  kinds:
  - client-aborts
  - slow-writer
  - slow-reader
  - half-close
  - upgrade
  - events
  - service-cuts
  - service-hangs
  - unauthorized
  greedy-endpoints: 0
  paused-endpoints: 0
warm-up: 5s
heal: 54s
patience: 5m
faults:
- fault: intruder
  who: nodes
  how: replay
  at: 12s 671ms 102us 407ns
  lasts: 44s 931ms 567us 726ns
- fault: cut
  from: node-1
  to: nodes
  at: 6s 651ms 308us 739ns
  lasts: 52s 375ms 522us 678ns
- fault: cut
  from: nodes
  to: nodes
  both: true
  only: streams
  at: 6s 289ms 536us 605ns
  lasts: 1s 628ms 430us 519ns
- fault: renewal
  who: node-0
  at: 32s 366ms 322us 42ns
- fault: wrong-date
  who: agent-1
  at: 7s 771ms 592us 181ns
  lasts: 8s 895ms 503us 249ns
  by: 11months 30days 3h 50m 24s
  back: true
- fault: wrong-date
  who: node-0
  at: 12s 941ms 378us 741ns
  lasts: 19s 444ms 386us 309ns
  by: 30days
expect:
  failed: null
  median: null
  p99: null
  max: null
