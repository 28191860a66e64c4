# A TLS connection breaks after its socket has accepted only part of a batch of encrypted data. That
# part contains a complete request, which has arrived and must not be retried as if it had never
# been sent.
seed: 29
shape: { nodes: 1, workers: 1, agents: 2, endpoints: 1, clients: 1, lanes: 1, tls: true, http2: true, drain-delay: 0s }
link: { latency: 20us, jitter: 20us }
load: { only: [1, 2], body-bytes: 200000, kinds: [] }
warm-up: 0s
heal: 1s
faults:
  - { fault: reset, who: client-0, dial: 0, way: down, byte: 1992 }
