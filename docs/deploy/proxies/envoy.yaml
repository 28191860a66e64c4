# Envoy as a load balancer for two Pico nodes. Clients connect to https://<endpoint>.example.com,
# and agents to https://tunnel.example.com. Settings that are not shown are up to you.

static_resources:
  listeners:
    - address: { socket_address: { address: "::", port_value: 443, ipv4_compat: true } }
      filter_chains:
        - transport_socket:
            name: tls
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
              common_tls_context:
                alpn_protocols: [h2, http/1.1]
                tls_certificates:
                  - certificate_chain: { filename: /etc/envoy/example.com.pem }
                    private_key: { filename: /etc/envoy/example.com.key }
          filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: pico
                # Envoy refuses upgrades that are not listed. `kubectl exec` uses SPDY, and
                # `docker attach` uses tcp.
                upgrade_configs:
                  - upgrade_type: websocket
                  - upgrade_type: spdy/3.1
                  - upgrade_type: tcp
                # Envoy is the edge proxy, so the peer is the client.
                use_remote_address: true
                # Longer than Pico's timeouts, so that clients receive Pico's error code. The default
                # is 5 min. Heartbeats keep tunnels from being idle for more than 15 s.
                stream_idle_timeout: 3900s
                max_request_headers_kb: 64
                http_filters:
                  - name: router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
                route_config:
                  ignore_port_in_host_matching: true
                  # Clients can forge X-Forwarded-* headers. Envoy only appends to X-Forwarded-For, so
                  # overwrite that header, and remove the others that services trust.
                  request_headers_to_add:
                    - header: { key: x-forwarded-for, value: "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT%" }
                      append_action: OVERWRITE_IF_EXISTS_OR_ADD
                  request_headers_to_remove:
                    - x-forwarded-host
                    - x-forwarded-port
                    - x-forwarded-prefix
                    - x-forwarded-protocol
                    - x-forwarded-scheme
                    - x-forwarded-server
                    - x-forwarded-ssl
                    - x-forwarded-uri
                    - x-forwarded-user
                    - x-forwarded-email
                    - x-forwarded-groups
                    - x-forwarded-preferred-username
                    - x-forwarded-client-cert
                    - client-cert
                    - client-cert-chain
                  virtual_hosts:
                    - name: agents
                      domains: [tunnel.example.com]
                      routes:
                        - match: { prefix: /pico/ }
                          route: { cluster: agents, timeout: 0s }
                    - name: clients
                      domains: ["*.example.com"]
                      routes:
                        - match: { prefix: /, grpc: {} }
                          route:
                            cluster: grpc
                            timeout: 0s         # the default limits the whole response to 15 s
                            # Retry on the other node if the connection fails.
                            retry_policy: &other-node
                              retry_on: connect-failure
                              retry_host_predicate:
                                - name: previous
                                  typed_config:
                                    "@type": type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
                        - match: { prefix: / }
                          route: { cluster: clients, timeout: 0s, retry_policy: *other-node }
  clusters:
    - name: clients
      type: STRICT_DNS
      connect_timeout: 2s
      # The defaults allow only 1,024 connections or requests, and 3 retries at a time. Each tunnel,
      # WebSocket and stream counts for as long as it is open.
      circuit_breakers: &limits
        thresholds:
          - { max_connections: 1000000, max_pending_requests: 1000000, max_requests: 1000000, max_retries: 1000000 }
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          common_http_protocol_options: { idle_timeout: 600s }    # shorter than proxy.timeout.idle
          explicit_http_config: { http_protocol_options: {} }
      # Check /ready on the admin port. A draining node returns 503 but keeps serving for
      # drain-delay, which must be longer than two of these checks.
      health_checks: &ready
        - timeout: 1s
          interval: 1s
          no_traffic_interval: 1s
          unhealthy_threshold: 2
          healthy_threshold: 1
          http_health_check: { path: /ready }
      load_assignment:
        cluster_name: clients
        endpoints: &nodes
          - lb_endpoints:
              - endpoint:
                  address: { socket_address: { address: pico-1, port_value: 8001 } }
                  health_check_config: { port_value: 8003 }
              - endpoint:
                  address: { socket_address: { address: pico-2, port_value: 8001 } }
                  health_check_config: { port_value: 8003 }
    # gRPC requires HTTP/2 to the nodes.
    - name: grpc
      type: STRICT_DNS
      connect_timeout: 2s
      circuit_breakers: *limits
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          common_http_protocol_options: { idle_timeout: 600s }
          explicit_http_config: { http2_protocol_options: {} }
      health_checks: *ready
      load_assignment: { cluster_name: grpc, endpoints: *nodes }
    - name: agents
      type: STRICT_DNS
      connect_timeout: 2s
      circuit_breakers: *limits
      health_checks: *ready
      load_assignment:
        cluster_name: agents
        endpoints:
          - lb_endpoints:
              - endpoint:
                  address: { socket_address: { address: pico-1, port_value: 8002 } }
                  health_check_config: { port_value: 8003 }
              - endpoint:
                  address: { socket_address: { address: pico-2, port_value: 8002 } }
                  health_check_config: { port_value: 8003 }
