# The two services of an endpoint are down in turn, as in a deployment, while their agents stay
# online. Some request bodies exceed the retry buffer, and many cross a link between nodes. A request
# that finds its service down must fail over to the other one.
seed: 2
shape:
  nodes: 3
  agents: 2
  tunnels: 1
  endpoints: 1
  clients: 3
load:
  requests: 495
  every: 150ms
  body-bytes: 300000
  kinds: []
warm-up: 10s
heal: 36s
faults:
  - { fault: crash, who: service-0, at: 14s, back: 7s }
  - { fault: crash, who: service-1, at: 23s, back: 7s }
expect: { failed: 4, median: 75ms, p99: 1s, max: 2s }
