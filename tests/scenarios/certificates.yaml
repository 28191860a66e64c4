# Three nodes order certificates, also for the custom domains that their changing rules add. The
# node that orders first loses power, and another one later cannot reach the CA.
seed: 1
shape: { nodes: 3, keys: true, disk: true, acme: true, rules-every: 10s, agents: 3, endpoints: 3,
  ca-quirks: [step-ca, failed-polls, blocked-http, deactivation], acme-renewal: true }
load: { requests: 100, every: 1s, body-bytes: 2000, kinds: [] }
warm-up: 1s
heal: 52s
faults:
  - { fault: power-loss, who: node-0, at: 11s, back: 30s }
  - { fault: cut, from: node-1, to: ca, both: true, at: 25s, lasts: 15s }
expect: { failed: 106, median: 50ms, p99: 12s, max: 60s }
