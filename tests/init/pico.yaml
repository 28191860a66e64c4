# Pico server for pico.test. Run `pico config reference` to list all keys.

# Certificates are obtained and renewed automatically.
acme:
  domains: ["pico.test", "*.pico.test"]
  accept-terms: true
  # The wildcard certificate requires DNS challenges.
  dns:
    bind-addr: ":53"

# Clients and agents share the HTTPS port. The HTTP port redirects to it.
proxy:
  bind-addr: ":443"
  redirect-addr: ":80"
  # TCP and UDP endpoints can get public ports from this range.
  ports: "20000-20011"
  public-url: "https://*.pico.test"
  agents: true
  # Invited users can see and manage their own endpoints on this port.
  tenant-api: true

# Agents need a token from `pico invite`. This port is only for agents on this machine.
upstream:
  bind-addr: "127.0.0.1:8002"
  auth:
    keys-file: "/srv/pico/tokens.keys"

# `pico status` and `pico revoke` sign their own admin token with this key.
admin:
  auth:
    keys-file: "/srv/pico/tokens.keys"

# Users, rules, revocations and certificates are kept here. Without them, nobody is admitted.
state-dir: "/srv/pico/state"
require-state: true

# For more nodes, list all of them in `join`, and bind gossip to each node's own address.
cluster:
  keys-file: "/srv/pico/cluster.keys"
#  join: ["10.0.0.1:8004", "10.0.0.2:8004"]
#gossip:
#  bind-addr: 10.0.0.1:8004
