# Every second node gossips metadata that the other nodes do not recognize, and an intruder sends
# unknown protocol versions and message types. The nodes must still process everything else.
seed: 1
shape:
  nodes: 6
  agents: 4
  endpoints: 2
  clients: 1
  mixed: true
load:
  requests: 310
  every: 200ms
  body-bytes: 20000
  kinds: []
warm-up: 3s
heal: 64s
faults:
  - { fault: intruder, who: nodes, how: future, at: 9s, lasts: 50s }
expect: { failed: 0, median: 30ms, p99: 500ms, max: 500ms }
