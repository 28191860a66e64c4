# For the first minute, a DNS lookup of the join name returns only the querying node's own address.
# Each node runs alone until DNS is correct, and the nodes must then discover each other.
# They hold the requests of their first 8 s.
seed: 1
shape:
  nodes: 4
  agents: 4
  endpoints: 2
  clients: 1
  join: name
load:
  requests: 300
  every: 400ms
  body-bytes: 20000
  kinds: []
heal: 2m
faults:
  - { fault: names, who: nodes, at: 0s, lasts: 1m, answer: own }
expect: { failed: 120, median: 30ms, p99: 7500ms, max: 7500ms }
