# A client disappears from an upgraded connection after sending FIN. Only TCP keepalive on the node
# can detect that.
seed: 852
shape: { nodes: 2, workers: 1, agents: 1, endpoints: 1, clients: 1, lanes: 1 }
load: { only: [4], body-bytes: 10000, kinds: [upgrade] }
warm-up: 15s
faults:
  - { fault: stall, who: client-0, dial: 0, way: up, byte: 1258 }
