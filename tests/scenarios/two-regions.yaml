# Two regions are 150 ms apart, and each has two nodes and an agent. Both agents have a tunnel to the
# first node of each region. Requests must stay in the region of their entry node, except while its
# agent is stopped. With some seeds, three 404 responses in a row limit the near upstream, and the
# next request goes to the other region.
seed: 2
shape: { nodes: 4, client-only-nodes: 2, agents: 2, endpoints: 1, clients: 4, lanes: 2, zones: 2 }
link: { zone-latency: 75ms }
load: { requests: 224, every: 500ms, body-bytes: 200, kinds: [] }
warm-up: 20s
heal: 48s
faults:
  - { fault: stop, who: agent-0, at: 36s, back: 6s }
expect: { failed: 0, median: 300ms, p99: 1s, max: 1s }
