# All nodes shut down under packet loss. A response between two nodes must be retransmitted, and the
# announcement that its sender has left must not overtake it.
seed: 983287
shape:
  nodes: 5
  workers: 2
  agents: 2
  tunnels: 2
  shortcut-requests: 1000
  endpoints: 1
  clients: 1
  lanes: 6
  keys: true
  history: true
  disk: true
  outbox-bytes: 16384
  join: name
  name-bytes: 64
  production-order: true
link:
  latency: 20ms
  jitter: 5ms
  loss: 0.05
  rate: 1000000
load:
  requests: 360
  every: 116ms 666us 666ns
  connections: 64
  body-bytes: 200000
  small: 0.8
  kinds: [slow-reader, pipelined, half-close, expects, service-cuts, service-hangs]
warm-up: 18s
faults:
- fault: stop
  who: nodes
  at: 31s 996ms 482us 659ns
