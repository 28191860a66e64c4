# Two nodes serve clients and agents over TLS. Under load, each node gets new certificates, and one
# restarts gracefully while handshakes are in progress. No request may be lost.
seed: 1
shape:
  nodes: 2
  agents: 4
  endpoints: 2
  clients: 2
  tls: true
  # Half of the grace period is still longer than the slowest request.
  grace-period: 2m
load:
  requests: 1500
  every: 100ms
  body-bytes: 50000
  kinds: [slow-writer, slow-reader, upgrade]
warm-up: 10s
heal: 3m
faults:
  - { fault: renewal, who: node-0, at: 15s }
  - { fault: renewal, who: node-1, at: 20s }
  - { fault: stop, who: node-0, at: 25s, back: 1s }
  - { fault: renewal, who: nodes, at: 40s }
expect: { failed: 0, median: 50ms, p99: 500ms, max: 750ms }
