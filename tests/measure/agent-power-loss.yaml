# One of an endpoint's agents loses power under 40 requests per second, while shortcuts are open.
seed: 1
shape:
  nodes: 4
  client-only-nodes: 1
  shortcut-requests: 2
  agents: 3
  endpoints: 1
load:
  requests: 1300
  every: 50ms
  body-bytes: 200
  kinds: []
warm-up: 10s
heal: 43s
faults:
  - { fault: power-loss, who: agent-0, at: 15s }
