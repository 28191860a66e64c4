# Large bodies pile up in the socket buffers while nodes and agents are paused, so that drivers read
# them in bursts. Connections are reset and a service crashes in the middle of transfers.
seed: 1
shape:
  nodes: 2
  workers: 1
  agents: 2
  endpoints: 1
  production-order: true
load:
  requests: 120
  every: 500ms
  body-bytes: 1000000
warm-up: 10s
heal: 40s
faults:
  - { fault: pause, who: nodes, at: 14s, lasts: 2s }
  - { fault: pause, who: agents, at: 20s, lasts: 2s }
  - { fault: slow, who: "nodes, agents", at: 24s, lasts: 8s, times: 300 }
  - { fault: crash, who: service-0, at: 28s, back: 1s }
  - { fault: reset, who: client-0, dial: 3, way: down, byte: 100000 }
  - { fault: reset, who: agent-1, dial: 0, way: up, byte: 2000000 }
expect: { failed: 9, median: 100ms, p99: 3s, max: 4s }
