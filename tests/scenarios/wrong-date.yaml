# For 30 seconds, the wall clocks of all agents are years ahead, so the node's certificates appear
# expired. Open tunnels keep working. A tunnel that breaks during that time reconnects once the
# clock is correct.
seed: 1
shape:
  agents: 4
  endpoints: 2
  clients: 1
  tls: true
load:
  requests: 450
  every: 200ms
  body-bytes: 20000
  kinds: []
warm-up: 5s
heal: 2m
faults:
  - { fault: wrong-date, who: agents, at: 20s, lasts: 30s, by: 3years }
  - { fault: reset, who: agent-0, dial: 0, way: down, byte: 60000 }
expect: { failed: 3, median: 30ms, p99: 500ms, max: 500ms }
