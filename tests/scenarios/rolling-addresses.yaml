# Agents reach three nodes through a name with three addresses, and the nodes restart in turn. The
# node that restarts last must get its share of the tunnels back.
seed: 1
shape: { nodes: 3, workers: 1, agents: 75, endpoints: 75, drain-delay: 1s }
load: { requests: 40, every: 3s, body-bytes: 200, kinds: [] }
warm-up: 10s
heal: 80s
faults:
  - { fault: stop, who: nodes, at: 15s, back: 5s, apart: 12s }
expect: { failed: 6, median: 30ms, p99: 500ms, max: 500ms }
