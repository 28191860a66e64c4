# An attacker without the cluster key sends nodes replayed packets, garbage, packets of another
# cluster, and the nodes' own packets. The packets must have no effect.
seed: 1
shape:
  nodes: 4
  agents: 4
  endpoints: 2
  clients: 1
load:
  requests: 355
  every: 200ms
  body-bytes: 20000
  kinds: []
warm-up: 3s
heal: 74s
faults:
  - { fault: intruder, who: nodes, how: replay, at: 9s, lasts: 60s }
  - { fault: intruder, who: nodes, how: garbage, at: 9s, lasts: 60s }
  - { fault: intruder, who: nodes, how: stranger, at: 9s, lasts: 60s }
  - { fault: intruder, who: nodes, how: mirror, at: 9s, lasts: 60s }
expect: { failed: 0, median: 30ms, p99: 500ms, max: 500ms }
