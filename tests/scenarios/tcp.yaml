# TCP connections cross a cluster of three nodes while a node, an agent and a service fail. Each
# connection must deliver all its bytes in order, or be reset.
seed: 1
shape:
  nodes: 3
  agents: 4
  tcp: true
load:
  requests: 160
  every: 500ms
  body-bytes: 200000
warm-up: 5s
heal: 50s
faults:
  - { fault: crash, who: node-1, at: 10s, back: 5s }
  - { fault: stop, who: agent-0, at: 20s, back: 2s }
  - { fault: power-loss, who: service-1, at: 25s, back: 5s }
expect: { failed: 22, median: 10ms, p99: 6s, max: 6s }
