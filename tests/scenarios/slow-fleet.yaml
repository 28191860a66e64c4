# Two nodes restart in turn, and agents can open only two connections per second. A draining node
# must keep serving until its agents have moved, which takes much longer than its drain delay.
seed: 1
shape: { nodes: 2, agents: 24, endpoints: 24, tunnels: 1, drain-delay: 0s, accept-every: 500ms }
load: { requests: 120, every: 1s, body-bytes: 200, kinds: [] }
warm-up: 25s
heal: 90s
faults:
  - { fault: stop, who: nodes, at: 31s, back: 1s, apart: 25s }
expect: { failed: 0, median: 30ms, p99: 500ms, max: 500ms }
