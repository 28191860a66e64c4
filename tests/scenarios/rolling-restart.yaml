# The agents of one endpoint restart gracefully, one after another. No request may be lost.
seed: 1
shape:
  agents: 3
  endpoints: 1
  clients: 2
load:
  requests: 1100
  every: 200ms
  body-bytes: 50000
  kinds: [slow-writer, slow-reader, upgrade]
heal: 2m
faults:
  - { fault: stop, who: agent-0, at: 10s, back: 1s }
  - { fault: stop, who: agent-1, at: 45s, back: 1s }
  - { fault: stop, who: agent-2, at: 80s, back: 1s }
expect: { failed: 0, median: 30ms, p99: 500ms, max: 750ms }
