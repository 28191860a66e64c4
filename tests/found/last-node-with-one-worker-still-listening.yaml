# A node becomes the last one after only one of its workers has stopped listening. Its ports are
# still open, so it may wait for a long request.
seed: 10
shape: { nodes: 2, agents: 2, clients: 1, lanes: 64, drain-delay: 1s }
load: { requests: 100, only: [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 31, 32, 33, 34, 35, 36, 37, 38, 39, 40, 41, 42, 43, 44, 45, 46, 47, 48, 49, 50, 51, 52, 53, 54, 55, 56, 57, 58, 59, 60, 61, 62, 63, 64, 65, 66, 67, 68, 69, 70, 71, 72, 73, 74, 75, 76, 77, 91, 92, 93, 94, 95, 96, 97, 98, 99, 100, 101, 102, 103], every: 200ms, body-bytes: 200 }
warm-up: 5s
faults:
  - { fault: stop, who: node-0, at: 15s, back: 3s }
  - { fault: stop, who: node-1, at: 19s 100ms, back: 3s }
