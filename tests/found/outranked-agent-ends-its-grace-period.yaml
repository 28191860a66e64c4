# The private agent has stopped, so an outranked agent serves a connection. That agent stops too, and
# cuts the connection at the end of its grace period.
seed: 1002830
shape:
  nodes: 3
  workers: 3
  agents: 2
  endpoints: 1
  lanes: 2
  keys: true
  tls: true
  history: true
  tcp: true
  tcp-ways:
  - websocket
  - fixed-port
  - passthrough
  - postgres
  private: true
  forwarders: true
  rules-every: 20s
  token-lifetime: 4m
  balancer: true
link:
  latency: 20ms
  jitter: 5ms
load:
  requests: 72
  every: 1s 222ms 222us 222ns
  connections: 64
  kinds:
  - client-aborts
  - slow-reader
  - pipelined
  - expects
  - early
  - interim
  - service-closes
warm-up: 16s
faults:
- fault: stop
  who: node-0
  at: 45s 321ms 651us 753ns
  back: 3s
- fault: stop
  who: agent-0
  at: 17s 989ms 174us 853ns
- fault: stop
  who: agent-1
  at: 44s 879ms 742us 400ns
  back: 3s
