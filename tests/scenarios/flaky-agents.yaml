# Agents crash and restart repeatedly, one of them under a new name each time.
# While no agent runs, the server holds requests for up to 2 s.
seed: 1
shape:
  agents: 3
  endpoints: 1
  clients: 2
load:
  requests: 1100
  every: 200ms
  body-bytes: 50000
  kinds: [slow-writer, slow-reader]
heal: 2m
faults:
  - { fault: crash, who: agent-0, at: 5s, back: 2s }
  - { fault: crash, who: agent-1, at: 12s, back: 5s, renamed: true }
  - { fault: crash, who: agent-2, at: 20s, back: 1s }
  - { fault: crash, who: agent-0, at: 30s, back: 10s }
  - { fault: crash, who: agent-1, at: 40s, back: 3s, renamed: true }
  - { fault: crash, who: agents, at: 60s, back: 2s }
  - { fault: crash, who: agent-2, at: 75s, back: 20s }
expect: { failed: 26, median: 25ms, p99: 1200ms, max: 2200ms }
