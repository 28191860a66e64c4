# A service disappears from an upgraded connection after the client has sent FIN. Only TCP keepalive
# on the agent can detect that.
seed: 53707
shape: { nodes: 1, workers: 1, agents: 2, endpoints: 1, clients: 1, lanes: 3, zones: 2, drain-delay: 0s }
link: { latency: 500us, jitter: 5us, loss: 0.05 }
load: { only: [2, 4, 6], body-bytes: 200000, kinds: [upgrade] }
warm-up: 1s
faults:
  - { fault: stall, who: agent-1, dial: 1, way: down, byte: 78198 }
