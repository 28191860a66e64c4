# Three nodes require tokens that expire after a minute, so agents refresh them under load. An
# operator revokes the tokens of one of two agents. The other agent keeps serving, and the first
# reconnects with a new token.
seed: 1
shape:
  nodes: 3
  agents: 4
  endpoints: 2
  clients: 2
  token-lifetime: 1m
load:
  requests: 2000
  every: 100ms
  body-bytes: 20000
  kinds: [slow-writer, slow-reader, unauthorized]
warm-up: 10s
heal: 2m
faults:
  - { fault: revoke, who: agent-1, at: 30s, back: 30s }
expect: { failed: 220, median: 30ms, p99: 500ms, max: 750ms }
