proxy:
  public-url: http://*.pico.test
  endpoints-file: /mnt/stored/endpoints.yaml
  ports: 9100-9199
  tcp:
    - { bind-addr: "127.0.0.1:9001", endpoint: acme-ssh }
    - { bind-addr: "127.0.0.1:9002", endpoint: preview-ssh }
upstream:
  auth: { keys-file: /mnt/stored/tokens.keys }
admin:
  auth: { keys-file: /mnt/stored/tokens.keys }
cluster:
  revocations-file: /mnt/stored/revocations
state-dir: /mnt/stored/state
