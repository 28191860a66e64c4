# Every node and endpoint has a name of the maximum length, so few names fit into one datagram. No
# update may starve the others.
seed: 1
shape:
  nodes: 12
  gossip-only: true
  name-bytes: 64
link: { loss: 0.05 }
load:
  requests: 600
  late: 20
heal: 90s
faults:
  - { fault: churn, who: node-4, at: 20s, endpoints: 500 }
  - { fault: crash, who: node-2, at: 30s, back: 5s }
