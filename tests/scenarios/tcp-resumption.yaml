# Connections through `pico forward` stay open during a rolling restart, a crash, a power loss and
# more than a minute of sleep at each end. Each endpoint has two agents.
seed: 1
shape:
  nodes: 3
  agents: 4
  tcp: true
  tcp-ways: [websocket]
  forwarders: true
load:
  requests: 80
  every: 5s
  body-bytes: 200000
warm-up: 5s
heal: 205s
faults:
  - { fault: stop, who: nodes, at: 9s, back: 2s, apart: 20s }
  - { fault: crash, who: node-1, at: 70s, back: 5s }
  - { fault: power-loss, who: node-2, at: 80s, back: 20s }
  - { fault: pause, who: agent-0, at: 105s, lasts: 90s }
  - { fault: cut, from: clients, to: nodes, both: true, at: 110s, lasts: 70s }
expect: { failed: 30, median: 75ms, p99: 6s, max: 6s }
