# The clients of one endpoint pause large downloads for 20 s, so that each fills its window. With
# unlimited windows they would need several times the memory limit. Every download must continue,
# and the other endpoint must be served without delay.
seed: 1
shape:
  nodes: 2
  client-only-nodes: 1
  agents: 2
  endpoints: 2
  clients: 1
  lanes: 40
  window-bytes: 4096
  memory-limit: 1048576
link:
  window: 16384
  latency: 20ms
load:
  requests: 60
  every: 250ms
  body-bytes: 20000
  kinds: []
  paused-endpoints: 1
warm-up: 15s
heal: 40s
expect: { failed: 0, median: 500ms, p99: 750ms, max: 1s }
