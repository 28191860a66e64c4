# The services of two endpoints never respond, so each endpoint holds as many calls as its tunnel
# allows. That is enough to fill two links from the node that accepts no agents. Every request for
# the third endpoint must succeed without delay.
seed: 1
shape:
  nodes: 2
  client-only-nodes: 1
  workers: 1
  agents: 3
  endpoints: 3
  lanes: 40
  streams: 8
load:
  requests: 160
  every: 250ms
  body-bytes: 20000
  kinds: []
  greedy-endpoints: 2
warm-up: 15s
heal: 40s
expect: { failed: 0, median: 50ms, p99: 500ms, max: 500ms }
