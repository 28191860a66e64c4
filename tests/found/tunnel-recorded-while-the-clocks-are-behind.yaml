# An agent connects while all clocks are 30 days behind, so the record of its endpoint has expired
# once they are corrected. A node that restarts later must still list the agent.
seed: 601641
shape: { nodes: 3, workers: 1, agents: 1, tunnels: 1, endpoints: 1, clients: 1, lanes: 1, history: true, join: name, mixed: true }
load: { requests: 360, only: [365], body-bytes: 100, small: 0.94, kinds: [] }
warm-up: 5s
faults:
  - { fault: stop, who: node-2, at: 15s 848ms 942us 882ns, back: 0s }
  - { fault: wrong-date, who: nodes, at: 1s 23ms 522us 379ns, lasts: 16s 57ms 633us 369ns, by: 30days, back: true }
