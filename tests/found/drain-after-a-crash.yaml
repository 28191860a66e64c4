# The only node drains after an earlier crash. Its crashed process is not a node to which the agent
# can move.
seed: 77000000031
shape:
  agents: 1
  clients: 1
  cluster-queries: true
  drain-delay: 0s
  endpoints: 1
  lanes: 1
  token-lifetime: 40s
  tunnels: 1
  workers: 1
load: { body-bytes: 100, kinds: [], only: [29] }
faults:
  - { fault: stop, who: node-0, at: 5s 53ms, back: 0s }
  - { fault: crash, who: nodes, at: 0s, back: 0s }
