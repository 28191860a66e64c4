# TCP clients use every way in, behind the PROXY protocol, while the endpoint rules change. No fault
# is injected, so each connection that the rules allow must deliver all its bytes.
seed: 1
shape:
  nodes: 2
  tcp: true
  tcp-ways: [connect, websocket, fixed-port, passthrough, postgres]
  proxy-protocol: true
  token-lifetime: 1h
  rules-every: 2s
load: { requests: 120, every: 250ms, body-bytes: 200000, kinds: [unauthorized] }
warm-up: 5s
heal: 20s
expect: { failed: 123, median: 10ms, p99: 300ms, max: 500ms }
