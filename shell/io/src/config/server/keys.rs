//! The configuration keys of `pico server`.

use super::{
    FIELDS_MAX, HEAD_MAX, SECURITY_LEVEL_KEY, Server, acme, fixed_ports, public_ports, quotas,
};
use crate::config::auth::port_auth;
use crate::config::key::{Key, Keys, Shape, key, list};
use crate::config::tls::{self, port_tls};
use crate::config::value::{
    FOREVER, append_parsed, count, flag, or_off, parse_count, parse_duration, parse_host_name,
    parse_host_names, parse_listen_address, parse_name, parse_networks, parse_optional,
    parse_percent_as_permille, parse_positive_duration, parse_reachable_address, parse_seed_nodes,
    parse_size, parse_timeout, parse_worker_count, positive_duration,
};
use crate::log::{Format, Levels, Part};
use crate::parse::cluster_keys::parse_key_list;
use crate::parse::suggest::parse_keyword;
use pico_core::Limits;
use pico_core::routing::PublicUrl;
use std::net::SocketAddr;

/// All configuration keys of `pico server`, grouped by topic.
pub static KEYS: Keys<Server> = Keys {
    groups: &[
        ("Proxy port", PROXY),
        ("Proxy timeouts", PROXY_TIMEOUTS),
        ("Proxy limits", PROXY_LIMITS),
        ("Proxy port", PROXY_FORWARDING),
        ("Proxy TLS", port_tls!("proxy.tls", tls.proxy)),
        ("Proxy TLS", CLIENT_CERT),
        ("Automatic certificates (ACME)", acme::KEYS),
        ("Proxy authentication", port_auth!("proxy.auth", auth.proxy)),
        ("Browser login", super::login::KEYS),
        ("Proxy quotas and rate limits", quotas::PROXY),
        ("Upstream port", UPSTREAM),
        ("Rebalancing", REBALANCE),
        ("Upstream TLS", port_tls!("upstream.tls", tls.upstream)),
        ("Upstream TLS", acme::UPSTREAM),
        ("Upstream authentication", port_auth!("upstream.auth", auth.upstream)),
        ("Upstream quotas", quotas::UPSTREAM),
        ("Admin port", ADMIN),
        ("Admin TLS", port_tls!("admin.tls", tls.admin)),
        ("Admin TLS", acme::ADMIN),
        ("Admin authentication", port_auth!("admin.auth", auth.admin)),
        ("Cluster", GOSSIP),
        ("Cluster", CLUSTER),
        ("State", SECURITY_LEVEL),
        ("State", STATE),
        ("History and webhook", super::history::KEYS),
        ("Shutdown and workers", PROCESS),
        ("Logging", LOGGING),
    ],
    common: &[
        ("proxy.bind-addr", "Listen address for clients"),
        ("proxy.public-url", "Public URL of endpoints; * is the endpoint name"),
        ("acme.domains", "Names that get automatic certificates"),
        ("proxy.tls.cert", "TLS certificate chain for the proxy port"),
        ("proxy.tls.key", "TLS private key for the proxy port"),
        ("proxy.auth.keys-file", "Require client tokens signed with these keys"),
        ("proxy.endpoints-file", "Endpoint rules: passwords, allowlists, domains"),
        ("proxy.quota.address.requests", "Rate limit per IP, in requests/s"),
        ("upstream.bind-addr", "Listen address for agents"),
        ("upstream.tls.cert", "TLS certificate chain for the upstream port"),
        ("upstream.tls.key", "TLS private key for the upstream port"),
        ("upstream.auth.keys-file", "Require agent tokens signed with these keys"),
        ("admin.bind-addr", "Health, metrics, status"),
        ("admin.auth.keys-file", "Require admin tokens signed with these keys"),
        ("gossip.bind-addr", "Address for other nodes"),
        ("cluster.join", "Gossip address of a node to join"),
        ("cluster.keys-file", "Keys that encrypt traffic between nodes"),
        ("log.level", "off, error, warn, info or debug"),
    ],
    secret_names: &["webhook.url", "cluster.keys", "acme.eab.hmac-key"],
    allowed_in_listener: &[],
    unsupported: &[
        "gossip.tls",
        "proxy.advertise-addr",
        "upstream.advertise-addr",
        "admin.advertise-addr",
    ],
};

/// Addresses of the proxy port, to which clients connect.
const PROXY: &[Key<Server>] = &[
    key("proxy.bind-addr", "HOST:PORT", ":8001")
        .help("Address to listen on for clients")
        .set(|s, text| parse_listen_address(text).map(|found| s.proxy = found)),
    key("proxy.redirect-addr", "HOST:PORT", "")
        .help(
            "Address of an additional plain HTTP port that redirects clients to HTTPS and \
               answers ACME HTTP challenges",
        )
        .set(|s, text| parse_optional(text, parse_listen_address).map(|found| s.redirect = found)),
    key("proxy.redirect-port", "NUMBER", "(the port of proxy.bind-addr)")
        .help(
            "HTTPS port to use in redirects, if the public port differs from the port in \
               proxy.bind-addr",
        )
        .set(|s, text| {
            let port = text.parse().ok().filter(|port| *port > 0);
            let wrong = || format!("expected a port from 1 to 65535, not {text:?}");
            s.node.https_port = Some(port.ok_or_else(wrong)?);
            Ok(())
        }),
    list("proxy.ports", "[IP:]PORT[-LAST]", "")
        .help(
            "Ports and ranges from which TCP and UDP endpoints get public ports at run time. The \
               node's own ports are skipped. The default IP address is that of proxy.bind-addr",
        )
        .set(|s, text| public_ports::append(&mut s.node.public_ports, text)),
    key("proxy.tcp", "bind-addr=HOST:PORT,endpoint=NAME", "")
        .shape(Shape::Mappings)
        .help(
            "Public port whose connections all go to one TCP endpoint. Add proxy-protocol=true to \
               require a PROXY protocol header. In a file, each port is a mapping with these keys",
        )
        .set(|s, text| fixed_ports::append_ports(&mut s.fixed_ports, text)),
    key("proxy.udp", "bind-addr=HOST:PORT,endpoint=NAME", "")
        .shape(Shape::Mappings)
        .help("Public port whose datagrams all go to one UDP endpoint")
        .set(|s, text| fixed_ports::append_ports(&mut s.udp_ports, text)),
    key("proxy.udp-reply-rate", "RATE", "100Mbit")
        .help("Limit on the UDP replies to one IP address, beyond three times what it has sent")
        .set(|s, text| {
            crate::config::parse_bandwidth(text).map(|found| s.node.udp_reply_rate = found)
        }),
    key("proxy.public-url", "https://*.DOMAIN", "")
        .help(
            "Public URL of the endpoints, where * stands for the whole endpoint name, including \
               any dots. The node routes by this domain, and sends the URL to agents",
        )
        .set(|s, text| {
            let wrong = || format!("expected a URL like https://*.example.com, not {text:?}");
            let found = PublicUrl::parse(text);
            s.node.public_url = if text.is_empty() { None } else { Some(found.ok_or_else(wrong)?) };
            Ok(())
        }),
];

/// Timeouts on the proxy port.
const PROXY_TIMEOUTS: &[Key<Server>] = &[
    key("proxy.timeout.head", "DURATION", "10s")
        .help("Maximum time to receive the request line and headers")
        .set(|s, text| parse_timeout(text).map(|found| s.limits_mut().head_timeout = found)),
    key("proxy.timeout.response", "DURATION", "10m")
        .help(
            "Maximum time to wait for a response to start after the last byte of the request \
               was forwarded",
        )
        .set(|s, text| parse_timeout(text).map(|found| s.limits_mut().response_timeout = found)),
    key("proxy.timeout.body", "DURATION", "5m")
        .help("Maximum time to wait for more of a request body")
        .set(|s, text| parse_timeout(text).map(|found| s.limits_mut().body_timeout = found)),
    key("proxy.timeout.write", "DURATION", "5m")
        .help("Maximum time to wait for a client that has stopped reading")
        .set(|s, text| parse_timeout(text).map(|found| s.limits_mut().write_timeout = found)),
    key("proxy.timeout.idle", "DURATION", "11m")
        .help(
            "Maximum time that a client connection may stay idle between requests (keep-alive \
               timeout)",
        )
        .set(|s, text| parse_timeout(text).map(|found| s.limits_mut().idle_timeout = found)),
    key("proxy.timeout.tcp-idle", "DURATION", "off")
        .help("Reset a connection to a TCP endpoint after it has carried no data for this long")
        .set(|s, text| {
            or_off(text, positive_duration).map(|found| s.node.tcp_idle_timeout = found)
        }),
    key("proxy.timeout.udp-idle", "DURATION", "2m")
        .help("End a UDP flow after it has carried no datagram for this long")
        .set(|s, text| parse_positive_duration(text).map(|found| s.node.udp_idle_timeout = found)),
    key("proxy.timeout.discard", "DURATION", "1m")
        .help("Maximum time to discard the rest of a request body after the response has been sent")
        .set(|s, text| parse_timeout(text).map(|found| s.limits_mut().discard_timeout = found)),
    key("proxy.half-close", "abort|keep", "abort")
        .help(
            "What to do if a client half-closes its connection (sends FIN) and the response \
               makes no progress: abort the request after 1s, or keep waiting",
        )
        .set(|s, text| {
            let known = [("abort", Limits::default().half_close_timeout), ("keep", FOREVER)];
            parse_keyword(text, &known).map(|found| s.limits_mut().half_close_timeout = found)
        }),
];

/// Size and concurrency limits on the proxy port.
const PROXY_LIMITS: &[Key<Server>] = &[
    key("proxy.limit.connections", "NUMBER", "65536")
        .help("Maximum number of connections per worker, across all ports")
        .set(|s, text| parse_count(text, 1 << 24).map(|found| s.limits_mut().connections = found)),
    key("proxy.limit.head", "SIZE", "64KiB")
        .help("Maximum size of the start line and headers of a request or response")
        .set(|s, text| {
            parse_size_within(text, 1024, HEAD_MAX).map(|found| s.limits_mut().head_bytes = found)
        }),
    key("proxy.limit.headers", "NUMBER", "1000")
        .help("Maximum number of headers in a request or response")
        .set(|s, text| {
            parse_count(text, FIELDS_MAX).map(|found| s.limits_mut().head_fields = found)
        }),
    key("proxy.limit.streams", "NUMBER", "1024")
        .help(
            "Maximum number of concurrent requests per HTTP/2 connection, capped at \
               upstream.limit.streams",
        )
        .set(|s, text| parse_count(text, 4096).map(|found| s.limits_mut().client_streams = found)),
];

/// Keys that control how the proxy port accepts and forwards requests.
const PROXY_FORWARDING: &[Key<Server>] = &[
    list("proxy.trusted-proxies", "NETWORK", "")
        .help(
            "Network (CIDR) of an HTTP proxy or load balancer whose X-Forwarded-* headers are \
               trusted",
        )
        .set(|s, text| append_parsed(&mut s.node.trusted_proxies, text, parse_networks)),
    key("proxy.trusted-proxies-file", "FILE", "")
        .help("File with further trusted HTTP proxies, such as the ranges of a CDN. It is reloaded")
        .set(|s, text| tls::set_file(&mut s.trusted_proxies_path, text)),
    key("proxy.forwarded-for", "append|client", "client")
        .help(
            "X-Forwarded-For for services behind trusted proxies: append adds the proxy's address \
               to the header, and client sends only the client's address",
        )
        .set(|s, text| {
            let found = parse_keyword(text, &[("append", false), ("client", true)]);
            found.map(|only| s.node.forwards_only_client = only)
        }),
    list("proxy.layer4-proxies", "NETWORK", "(proxy.trusted-proxies)")
        .help(
            "Network (CIDR) of a layer 4 (TCP) load balancer. Its PROXY protocol headers are \
               trusted, and its health checks of proxy.tcp ports do not reach services",
        )
        .set(|s, text| append_parsed(&mut s.node.layer4_proxies, text, parse_networks)),
    key("proxy.proxy-protocol", "true|false", "false")
        .help(
            "Read the client's address from a PROXY protocol header (version 1 or 2) on the \
               proxy and redirect ports. Only proxy.layer4-proxies can then connect",
        )
        .set(|s, text| flag(text).map(|found| s.proxy_protocol.proxy = found)),
    key("proxy.endpoints-file", "FILE", "")
        .security()
        .help("YAML file with per-endpoint rules: custom domains and access control")
        .set(|s, text| tls::set_file(&mut s.endpoints_file, text)),
    key("proxy.error-page", "FILE", "(a built-in page)")
        .help(
            "HTML template of the error page for browsers, with the placeholders {{status}}, \
               {{code}}, {{title}}, {{message}} and {{request_id}}",
        )
        .set(|s, text| tls::set_file(&mut s.error_page_file, text)),
    key("proxy.endpoint-header", "true|false", "true")
        .help(
            "Let clients select the endpoint with the x-pico-endpoint header. If false, the \
               header is ignored and only the host name selects the endpoint",
        )
        .set(|s, text| flag(text).map(|found| s.node.ignore_endpoint_header = !found)),
    key("proxy.tenant-api", "true|false", "false")
        .help(
            "Serve the API and the dashboard for tenants under /pico/v1/api/, at the domain of \
               proxy.public-url and at IP addresses. Admin tokens are not accepted there",
        )
        .set(|s, text| flag(text).map(|found| s.node.tenant_api = found)),
    key("proxy.via", "true|false", "false")
        .help(
            "Add a Via header to requests. Some services do not compress responses if this \
               header is present",
        )
        .set(|s, text| flag(text).map(|found| s.node.via = found)),
    key("proxy.agents", "true|false", "false")
        .help("Also accept agents on the proxy port, so that agents and clients share one address")
        .set(|s, text| flag(text).map(|found| s.node.agents_on_proxy_port = found)),
    key("proxy.http2", "true|false", "true")
        .help("Accept HTTP/2 from clients in addition to HTTP/1")
        .set(|s, text| flag(text).map(|found| s.node.http2 = found)),
];

/// The key that forwards client certificates to services.
const CLIENT_CERT: &[Key<Server>] = &[key("proxy.tls.forward-client-cert", "true|false", "false")
    .help("Forward the client certificate to services in the Client-Cert header")
    .set(|s, text| flag(text).map(|found| s.node.forward_client_cert = found))];

/// Keys for the upstream port, to which agents connect.
const UPSTREAM: &[Key<Server>] = &[
    key("upstream.bind-addr", "HOST:PORT", ":8002")
        .help(
            "Address to listen on for agents. Without authentication, agents on other machines \
               are accepted only if this key is set",
        )
        .set(|s, text| parse_listen_address(text).map(|found| s.upstream = found)),
    key("upstream.proxy-protocol", "true|false", "false")
        .help(
            "Read the agent's address from a PROXY protocol header (version 1 or 2). Only \
               proxy.layer4-proxies can then connect",
        )
        .set(|s, text| flag(text).map(|found| s.proxy_protocol.upstream = found)),
    key("upstream.heartbeat", "DURATION", "10s")
        .help(
            "Interval between pings on a tunnel. A tunnel is closed after two intervals \
               without incoming data. Only with the default, its TCP connections and WebSockets \
               survive an outage of 90s",
        )
        .set(|s, text| parse_positive_duration(text).map(|found| s.limits_mut().heartbeat = found)),
    key("upstream.timeout.write", "DURATION", "30s")
        .help(
            "Maximum time to wait for an agent or another node that has stopped reading. A \
               value of 30s or more can be extended for an agent's TCP connections and WebSockets",
        )
        .set(|s, text| {
            parse_timeout(text).map(|found| s.limits_mut().tunnel_write_timeout = found)
        }),
    key("upstream.limit.streams", "NUMBER", "16384")
        .help("Maximum number of concurrent requests and WebSockets per tunnel")
        .set(|s, text| parse_count(text, 1 << 20).map(|found| s.limits_mut().streams = found)),
    key("upstream.limit.stream-window", "SIZE", "16MiB")
        .help("Maximum flow-control window (bytes in flight) per request")
        .set(|s, text| {
            parse_size_within(text, 1 << 16, 1 << 30)
                .map(|found| s.limits_mut().window_bytes_max = found)
        }),
    key("upstream.limit.tunnel-window", "SIZE", "256MiB")
        .help(
            "Maximum bytes in flight for all requests on a tunnel, beyond the first 64KiB of \
               each request. memory-limit can impose a lower limit",
        )
        .set(|s, text| {
            parse_size_within(text, 1 << 17, 2_usize.saturating_pow(36))
                .map(|found| s.limits_mut().tunnel_bytes = found)
        }),
];

/// Keys that control how tunnels are rebalanced across nodes.
const REBALANCE: &[Key<Server>] = &[
    key("upstream.rebalance.threshold", "PERCENT|off", "20%")
        .help(
            "Ask agents to move to other nodes when this node's tunnel count exceeds the \
               cluster average by more than this percentage",
        )
        .set(|s, text| {
            let threshold = or_off(text, |text| parse_percent_as_permille(text, 100));
            threshold.map(|found| s.node.rebalance.threshold_permille = found)
        }),
    key("upstream.rebalance.rate", "PERCENT", "0.5%")
        .help(
            "Maximum share of this node's tunnels to move per second. The limit is never below \
               one tunnel per second",
        )
        .set(|s, text| {
            s.node.rebalance.rate_permille = parse_percent_as_permille(text, 1)?;
            Ok(())
        }),
    key("upstream.rebalance.min", "NUMBER", "50")
        .help("Do not rebalance while this node has this many tunnels or fewer")
        .set(|s, text| {
            let least = parse_count(text, 2_usize.saturating_pow(32))?;
            s.node.rebalance.min_upstreams = u64::try_from(least).unwrap_or(u64::MAX);
            Ok(())
        }),
];

/// Keys for the admin port.
const ADMIN: &[Key<Server>] = &[
    key("admin.bind-addr", "HOST:PORT", "127.0.0.1:8003")
        .help("Address to listen on for health checks, metrics and the status API")
        .set(|s, text| {
            s.admin = parse_listen_address(text)?;
            let named = text.rsplit_once(':').filter(|_| text.parse::<SocketAddr>().is_err());
            s.admin_host_name = named.and_then(|(host, _)| parse_host_name(host).ok());
            Ok(())
        }),
    key("admin.slow-request", "DURATION", "1s")
        .help(
            "Time to the response headers from which pico status and pico explain treat a \
               request as slow",
        )
        .set(|s, text| parse_timeout(text).map(|found| s.node.slow_request = found)),
    key("admin.recent-clients", "true|false", "true")
        .help("List the addresses and users of the past hour in pico status and on the dashboard")
        .set(|s, text| flag(text).map(|on| s.node.lists_clients = on)),
    key("admin.endpoint-metrics", "NUMBER", "off")
        .help("Export Prometheus metrics by endpoint, for up to this many endpoints")
        .set(|s, text| {
            s.node.endpoint_metrics = or_off(text, |text| count(text, 10_000))?.unwrap_or(0);
            Ok(())
        }),
    key("admin.remote-status", "true|false", "true")
        .help(
            "Let other machines read the status and the objects if the admin port requires no \
               token. If false, they get only /health, /ready and /metrics",
        )
        .set(|s, text| flag(text).map(|on| s.node.remote_status = on)),
    list("admin.allowed-hosts", "NAME", "")
        .security()
        .help(
            "Host name that the admin port accepts besides IP addresses and localhost. If not \
               set, the port rejects other names only if it is on loopback and requires no token",
        )
        .set(|s, text| {
            if text.is_empty() {
                s.node.admin_hosts = None;
                return Ok(());
            }
            parse_host_names(text)
                .map(|found| s.node.admin_hosts.get_or_insert_default().extend(found))
        }),
];

/// Keys for the gossip port, to which other nodes connect.
const GOSSIP: &[Key<Server>] = &[
    key("gossip.bind-addr", "HOST:PORT", "127.0.0.1:8004")
        .help("Address to listen on for other nodes (TCP and UDP)")
        .set(|s, text| parse_listen_address(text).map(|found| s.gossip = found)),
    key("gossip.advertise-addr", "HOST:PORT", "(the bound address)")
        .help(
            "Address at which other nodes reach the gossip port, if it differs from \
               gossip.bind-addr. Must be an IP address, not a host name",
        )
        .set(|s, text| {
            parse_reachable_address(text).map(|found| s.gossip_advertised = Some(found))
        }),
];

/// Keys for cluster identity, discovery and encryption.
const CLUSTER: &[Key<Server>] = &[
    key("cluster.node-id", "NAME", "(pico- and a random suffix)")
        .help("Unique ID of this node, at most 64 characters. Generated randomly if not set")
        .set(|s, text| {
            s.node.node_id = parse_name(text)?;
            s.has_node_id = true;
            Ok(())
        }),
    key("cluster.name", "NAME", "pico")
        .help("Name of the cluster, at most 64 characters")
        .set(|s, text| parse_name(text).map(|found| s.cluster_name = found)),
    list("cluster.join", "HOST:PORT", "")
        .help(
            "Gossip address of a node to join. May also be a host name that resolves to \
               several nodes, or a DNS SRV name (_service._tcp.example.com) without a port",
        )
        .set(|s, text| append_parsed(&mut s.node.seeds, text, parse_seed_nodes)),
    key("cluster.join-timeout", "DURATION", "10s")
        .help(
            "Maximum time to spend joining the cluster. After that, the node becomes ready \
               with the routes that it has received so far, unless it may lack the cluster's rules",
        )
        .set(|s, text| parse_positive_duration(text).map(|found| s.join_timeout = found)),
    key("cluster.abort-if-join-fails", "true|false", "false")
        .help("Exit with status 1 if no other node is found within cluster.join-timeout")
        .set(|s, text| flag(text).map(|found| s.node.abort_if_join_fails = found)),
    key("cluster.shortcut-requests", "NUMBER|off", "1000")
        .help(
            "Number of requests forwarded over one link within 10s after which the agent is \
               asked to open a shortcut (a direct tunnel) to the entry node",
        )
        .set(|s, text| {
            let off = text == "0" || text.eq_ignore_ascii_case("off");
            let many = if off { 0 } else { parse_count(text, 1_000_000_000)? };
            s.node.shortcut_requests = u32::try_from(many).unwrap_or(u32::MAX);
            Ok(())
        }),
    list("cluster.keys", "KEY", "")
        .security()
        .help(
            "Shared key from pico keygen that encrypts and authenticates traffic between \
               nodes. The first key encrypts, and all keys are accepted",
        )
        .set(|s, text| append_parsed(&mut s.keys, text, parse_key_list)),
    key("cluster.keys-file", "FILE", "")
        .security()
        .help("File with cluster keys, one per line, used in addition to cluster.keys")
        .set(|s, text| tls::set_file(&mut s.keys_file, text)),
    key("cluster.revocations-file", "FILE", "")
        .security()
        .help("File that stores token revocations (see pico revoke) across restarts")
        .set(|s, text| tls::set_file(&mut s.revocations_file, text)),
    key("cluster.insecure", "true|false", "false")
        .help(
            "Allow the gossip port to listen on a non-loopback address without a cluster key. \
               Traffic between nodes is then unencrypted",
        )
        .set(|s, text| flag(text).map(|found| s.insecure = found)),
];

/// A key that stored configurations have. It remains a security setting, because an empty or
/// misspelled level would change the meaning of stored rules.
const SECURITY_LEVEL: &[Key<Server>] = &[key(SECURITY_LEVEL_KEY, "1|2|3", "")
    .security()
    .help("3 if the stored rules and ports were written for security level 3")
    .set(|s: &mut Server, text| {
        let parse = |text: &str| parse_keyword(text, &[("1", false), ("2", false), ("3", true)]);
        parse_optional(text, parse).map(|found| s.node.has_level_three_rules = found == Some(true))
    })
    .hidden()];

/// Storage that outlasts a restart.
const STATE: &[Key<Server>] = &[
    key("state-dir", "DIR", "")
        .security()
        .help(
            "Directory in which the node keeps cluster state, such as rules, token revocations, \
             certificates and the history, across restarts. It is created if necessary. Each node \
             needs its own. If the admin port requires tokens, pico server uses \
             ~/.local/state/pico by default",
        )
        .set(|s, text| tls::set_file(&mut s.state_dir, text)),
    key("require-state", "true|false", "false")
        .security()
        .help(
            "Admit nobody if state-dir has no state, until the node has copied it from another \
             node, or you run pico restore or pico node stop-waiting",
        )
        .set(|s, text| flag(text).map(|found| s.node.requires_state = found)),
];

/// Keys for graceful shutdown and worker threads.
const PROCESS: &[Key<Server>] = &[
    key("drain-delay", "DURATION", "(5s, or 1s for a single server)")
        .help(
            "After a shutdown signal, keep serving until no new request has arrived for this \
               long, but for at most half of grace-period",
        )
        .set(|s, text| {
            s.node.is_drain_delay_set = true;
            parse_duration(text).map(|found| s.node.drain_delay = found)
        }),
    key("grace-period", "DURATION", "1m")
        .help(
            "Maximum time for a graceful shutdown, including drain-delay. Requests still in \
               flight are then aborted, and closing takes up to 5s more",
        )
        .set(|s, text| parse_duration(text).map(|found| s.node.grace_period = found)),
    key("workers", "NUMBER", "(one per core, up to 16)")
        .help("Number of worker threads that handle requests")
        .set(|s, text| parse_worker_count(text).map(|found| s.node.workers = found)),
    key("memory-limit", "SIZE", "(the container's or machine's memory)")
        .help(
            "Memory that the process may use. Flow-control windows and buffered data are \
               limited to fit, and stalled transfers are reset if necessary",
        )
        .set(|s, text| {
            crate::config::value::parse_memory_limit(text).map(|found| s.node.memory = found)
        }),
];

/// Logging keys.
const LOGGING: &[Key<Server>] = &[
    key("log.level", "LEVEL", "info")
        .help(
            "Log level: off, error, warn, info or debug. Override it per component (request, \
               upstream, cluster, process) as in warn,request=info",
        )
        .set(|s, text| Levels::parse(text, &LOG_COMPONENTS).map(|found| s.logs.levels = found)),
    Key::log_format(|s, text| Format::parse(text).map(|found| s.logs.format = found)),
];

/// The log components that a node has.
const LOG_COMPONENTS: [Part; 4] = [Part::Request, Part::Upstream, Part::Cluster, Part::Process];

/// Parses a size between `min` and `max` bytes, inclusive.
fn parse_size_within(text: &str, min: usize, max: usize) -> Result<usize, String> {
    let bytes = parse_size(text)?;
    if (min..=max).contains(&bytes) {
        Ok(bytes)
    } else {
        Err(format!("expected {min} to {max} bytes, not {text:?}"))
    }
}
