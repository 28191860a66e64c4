# The only node crashes and restarts ten seconds later. Fifty agents reconnect at once.
seed: 1
shape:
  agents: 50
  endpoints: 10
  clients: 10
load:
  requests: 1200
  every: 500ms
  body-bytes: 20000
  kinds: []
heal: 1m
faults:
  - { fault: crash, who: node-0, at: 20s, back: 10s }
expect: { failed: 253, median: 30ms, p99: 1500ms, max: 3s }
