# An agent crashes while its service works on PUT and DELETE requests. None may reach the other.
seed: 1
shape: { nodes: 2, agents: 2, endpoints: 1, clients: 2, lanes: 16 }
load: { requests: 60, every: 50ms, kinds: [], response-time: 1s }
warm-up: 11s
faults:
  - { fault: crash, who: agent-0, at: 12s }
