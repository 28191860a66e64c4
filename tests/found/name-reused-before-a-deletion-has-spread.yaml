# An agent registers a plain name as soon as its node has deleted the tenant that owned it. Another
# node gets that route before the deletion, and must block the endpoint for up to 10 s.
seed: 815494
shape: { nodes: 4, node-added-at: 59s 579ms 411us 442ns, init: true, agents: 2, endpoints: 1, clients: 3, lanes: 4, keys: true, tls: true, history: true, disk: true, clock-skew: 2s, udp: true, acme: true, operator: true, cluster-queries: true, join: name }
link: { latency: 20ms, jitter: 20ms, rate: 1000000 }
load: { every: 20ms, kinds: [client-aborts, slow-reader, half-close, expects, upgrade, events, service-closes, service-babbles] }
warm-up: 12s
faults:
  - { fault: cut, from: node-3, to: nodes, both: true, at: 59s 579ms 411us 442ns, lasts: 19s }
