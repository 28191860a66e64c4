# The only server stops while its date is 30 days ahead and its agent is offline. After a later
# restart with the correct date, the server must still hold requests until the agent is back.
seed: 1
shape: { nodes: 1, agents: 1, endpoints: 1, clients: 1, disk: true, history: true }
load: { requests: 350, every: 200ms, body-bytes: 200, kinds: [] }
warm-up: 2s
heal: 75s
faults:
  - { fault: stop, who: agents, at: 2s, back: 12s }
  - { fault: wrong-date, who: nodes, at: 4s, lasts: 5s, by: 30days }
  - { fault: stop, who: nodes, at: 6s, back: 3s }
  - { fault: stop, who: nodes, at: 60s, back: 3s }
