# Both nodes drain, and one has forwarded an upgraded connection to the other. That node must not
# wait for the connection with closed ports.
seed: 4
shape: { nodes: 2, agents: 2, clients: 1, lanes: 64, drain-delay: 1s }
load: { requests: 100, only: [19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 43, 44, 45, 46, 47, 48, 49, 50, 51, 52, 53, 54, 55, 56, 57, 58, 59, 60, 73, 74, 75, 76, 77, 78, 79, 80, 81, 82, 83, 84, 85, 86, 87, 88, 89, 90], every: 200ms, body-bytes: 200 }
warm-up: 5s
heal: 26s
faults:
  - { fault: stop, who: node-0, at: 15s, back: 3s }
  - { fault: stop, who: node-1, at: 15s 100ms, back: 3s }
