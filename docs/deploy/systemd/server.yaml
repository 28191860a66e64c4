# Configuration for pico-server.service. For all keys, see `pico config reference` or
# `man pico-server`.
# After a change: pico config check /etc/pico/server.yaml && systemctl restart pico-server
#
# For a public server with automatic HTTPS, run `pico init DOMAIN --dir /etc/pico` instead of
# editing this file. The service then reads /etc/pico/pico.yaml.

# Keeps token revocations across restarts. systemd creates this directory.
state-dir: /var/lib/pico

# Clients connect to port 8001 and agents to port 8002. The admin port, 8003, listens on loopback
# only. By default, none of the three uses TLS or authentication, and only agents on this machine
# are accepted. To enable TLS, and tokens for agents on other machines:

#proxy:
#  bind-addr: :443
#  tls: { cert: /etc/pico/example.com.pem, key: /etc/pico/example.com.key }
#upstream:
#  tls: { cert: /etc/pico/example.com.pem, key: /etc/pico/example.com.key }
#  auth: { keys-file: /etc/pico/tokens.keys }

# To form a cluster, give all nodes the same keys, and give each the address of another node:

#cluster:
#  node-id: pico-1
#  keys-file: /etc/pico/cluster.keys
#  join: [10.0.0.1:8004, 10.0.0.2:8004]
#gossip:
#  bind-addr: 10.0.0.1:8004
