# The endpoint rules change every second, at different times on each node, and one node restarts.
# Clients use tokens, passwords and custom domains, and exceed the rate limit of their addresses.
seed: 1
shape:
  nodes: 2
  token-lifetime: 1h
  rules-every: 1s
  quotas: { proxy.quota.address.requests: 3, upstream.quota.endpoint.tunnels: 100 }
load: { requests: 240, every: 125ms, body-bytes: 2000, kinds: [unauthorized, pipelined] }
warm-up: 5s
heal: 20s
faults:
  - { fault: stop, who: node-1, at: 9s, back: 1s }
expect: { failed: 233, median: 30ms, p99: 500ms, max: 750ms }
