# Configuration for pico-agent.service. For all keys, see `pico config reference` or
# `man pico-agent-start`.
# After a change: systemctl reload pico-agent for listeners and tokens, and restart for other keys.

connect:
  url: http://localhost:8002
#  url: https://tunnel.example.com
#  token-file: /etc/pico/agent.token

# The services to expose: an endpoint ID and the service's address for each.
listeners:
  - endpoint: my-endpoint
    addr: 3000
# The endpoint is closed until you protect it, or uncomment these lines to let anyone use it.
#    access:
#      public: true

log:
  level: info
