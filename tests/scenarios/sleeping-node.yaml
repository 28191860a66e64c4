# A node gets no CPU time for 20 s and is declared dead. When it resumes, it must not declare the
# other nodes dead, and it must rejoin within seconds.
seed: 1
shape:
  nodes: 5
  agents: 5
  endpoints: 2
  clients: 2
load:
  requests: 600
  every: 200ms
  body-bytes: 20000
  kinds: []
warm-up: 3s
heal: 90s
faults:
  - { fault: pause, who: node-2, at: 20s, lasts: 20s }
expect: { failed: 5, median: 20ms, p99: 15s, max: 25s }
