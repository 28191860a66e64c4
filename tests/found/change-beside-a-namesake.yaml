# A change is confirmed a second after a namesake has replaced a node as a member. The displaced
# node has not exited yet, but is no longer a known node.
seed: 77000000185
shape:
  agents: 1
  clients: 1
  cluster-queries: true
  drain-delay: 0s
  endpoints: 1
  keys: true
  lanes: 1
  nodes: 4
  operator: true
  public-ports: true
  tenants: true
  tls: true
  token-lifetime: 4m
  workers: 1
link: { jitter: 5ms, latency: 20ms }
load: { body-bytes: 100, kinds: [], only: [10] }
warm-up: 5s
heal: 8s
faults:
  - { fault: namesake, who: node-3, at: 6s 977ms 514us 61ns, lasts: 1s 172ms, of: node-0 }
