# A node is started by mistake with the ID of a running node. The new node must exit with an error
# immediately, and the running one must keep serving.
seed: 1
shape:
  nodes: 4
  agents: 4
  endpoints: 2
  clients: 1
load:
  requests: 350
  every: 200ms
  body-bytes: 20000
  kinds: []
warm-up: 3s
heal: 90s
faults:
  - { fault: namesake, who: node-3, of: node-1, at: 20s, lasts: 40s }
expect: { failed: 2, median: 30ms, p99: 500ms, max: 500ms }
