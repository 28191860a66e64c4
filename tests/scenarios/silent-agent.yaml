# One of an endpoint's two agents freezes for 8 s, under steady load. Each agent has tunnels to two
# of three nodes. Requests must stop going to the frozen agent within 2 s. The GET requests that it
# has swallowed are sent again, and the others wait for it.
seed: 1
shape: { nodes: 3, workers: 2, agents: 2, endpoints: 1, clients: 3, lanes: 16 }
load: { requests: 255, every: 200ms, body-bytes: 200, kinds: [] }
warm-up: 15s
heal: 32s
faults:
  - { fault: pause, who: agent-0, at: 19s, lasts: 8s }
expect: { failed: 0, median: 20ms, p99: 8500ms, max: 9s }
