# Pico server for pico.test. Run `pico config reference` to list all keys.

# Level 3 keeps each endpoint closed until it is protected or declared public. The default is 1.
security-level: 3

# Certificates are obtained and renewed automatically.
acme:
  domains: ["pico.test", "*.pico.test"]
  accept-terms: true
  directory: "https://127.0.0.1:14000/dir"
  root-cas: "/mnt/stored/directory-ca.pem"
  # The wildcard certificate requires DNS challenges.
  dns:
    bind-addr: ":53"

# Clients and agents share the HTTPS port. The HTTP port redirects to it.
proxy:
  bind-addr: ":443"
  redirect-addr: ":80"
  # TCP and UDP endpoints can get public ports from this range.
  ports: "9100-9199"
  public-url: "https://*.pico.test"
  agents: true
  # Invited users can see and manage their own endpoints on this port.
  tenant-api: true

# Agents need a token from `pico invite`. This port is only for agents on this machine.
upstream:
  bind-addr: "127.0.0.1:8002"
  auth:
    keys-file: "/mnt/stored/tokens.keys"

# `pico status` and `pico revoke` sign their own admin token with this key.
admin:
  auth:
    keys-file: "/mnt/stored/tokens.keys"

# Certificates and revocations are kept here across restarts.
state-dir: "/mnt/stored/state"

# For more nodes, list all of them in `join`, and bind gossip to each node's own address.
cluster:
  keys-file: "/mnt/stored/cluster.keys"
#  join: ["10.0.0.1:8004", "10.0.0.2:8004"]
#gossip:
#  bind-addr: 10.0.0.1:8004
