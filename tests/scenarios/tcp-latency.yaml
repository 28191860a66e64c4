# The round trip between an agent and its node rises to 6 s, while connections through
# `pico forward` are open. Nothing is lost, so their attempts to resume must not freeze them.
seed: 1
shape:
  agents: 1
  endpoints: 1
  tcp: true
  tcp-ways: [websocket]
  forwarders: true
link:
  window: 65536
load:
  requests: 184
  every: 1s
  body-bytes: 100
warm-up: 1s
heal: 93s
faults:
  - { fault: weather, from: agents, to: nodes, both: true, at: 8s, lasts: 80s, link: { latency: 3s } }
expect: { failed: 0, median: 8s, p99: 8s, max: 8s }
