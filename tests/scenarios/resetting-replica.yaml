# One of two TCP services accepts connections and resets them at once. It has no open connections,
# but must not attract the new ones.
seed: 1
shape: { nodes: 2, workers: 1, agents: 2, endpoints: 1, tcp: true }
load: { requests: 300, every: 200ms, body-bytes: 200 }
warm-up: 5s
heal: 36s
faults:
  - { fault: sick, who: service-0, at: 9s, lasts: 21s }
expect: { failed: 21, median: 10ms, p99: 10ms, max: 15ms }
