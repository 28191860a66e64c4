# A WebSocket is admitted by its agent's password. An allowlist then covers the client,
# and the password is removed. The agent resets the connection, which the allowlist never checked.
seed: 805414
shape: { init: true, workers: 1, agents: 1, tunnels: 1, endpoints: 1, clients: 1, lanes: 1, keys: true, tls: true, history: true, disk: true, udp: true, acme: true, operator: true, drain-delay: 0s }
link: { jitter: 5us, loss: 0.05, rate: 1000000 }
load: { requests: 360, only: [365], every: 316ms 666us 666ns, small: 0.8, kinds: [] }
warm-up: 22s
