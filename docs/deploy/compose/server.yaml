# A public server. The commands that set it up are in docs/install.md#docker-compose.
name: pico-server

services:
  pico:
    build: { context: ../../.., dockerfile: docs/deploy/compose/Dockerfile }
    command: [server, --config, /data/pico.yaml]
    restart: unless-stopped
    # HOST_ADDRESS is the IPv4 address of this machine's network interface. Listening on it alone
    # leaves port 53 on loopback to systemd-resolved, and keeps the clients' addresses.
    ports:
      - "${HOST_ADDRESS:?set it in .env to this machine's IPv4 address}:443:443"
      - "${HOST_ADDRESS}:80:80"
      - "${HOST_ADDRESS}:53:53"
      - "${HOST_ADDRESS}:53:53/udp"
      # Public ports, for `pico init --ports 20000-20099`. Docker can start a process for each port,
      # so keep the range small.
      # - "${HOST_ADDRESS}:20000-20099:20000-20099"
      # - "${HOST_ADDRESS}:20000-20099:20000-20099/udp"
    # The configuration, keys, certificates and tenants.
    volumes: ["data:/data"]
    working_dir: /data
    environment:
      # A long request, such as a download, can prolong a restart by this time.
      PICO_GRACE_PERIOD: 10s
    # The image has no curl. This command fails unless /ready responds with 200.
    healthcheck:
      test: [CMD, pico, bench, http, "http://127.0.0.1:8003/ready", --connections=1, --rate=1, --duration=1s]
      interval: 30s
      timeout: 5s
      start_period: 30s
    stop_grace_period: 20s
    sysctls: { net.ipv4.ip_unprivileged_port_start: 0 }
    cap_drop: [ALL]
    read_only: true

volumes:
  data:
