//! The keys of `pico server`.

use super::{FIELDS_MAX, HEAD_MAX, Server, WORKERS_MAX, quotas};
use crate::config::auth::port_auth;
use crate::config::cluster_keys::keys;
use crate::config::key::{Key, Keys};
use crate::config::tls::{self, port_tls};
use crate::config::value::{
    AGES, address, count, duration, flag, name, networks, or_off, permille, places, positive,
    reachable, size, timeout,
};
use crate::config::{Format, Levels, Part};
use pico_core::Limits;
use pico_core::routing::PublicUrl;

/// The keys, in the order of `--help`.
pub(crate) static KEYS: Keys<Server> = Keys {
    groups: &[
        PROXY,
        port_tls!("proxy.tls", tls.proxy),
        CLIENT_CERT,
        port_auth!("proxy.auth", auth.proxy),
        quotas::OF_CLIENTS,
        UPSTREAM,
        port_tls!("upstream.tls", tls.upstream),
        port_auth!("upstream.auth", auth.upstream),
        quotas::OF_AGENTS,
        ADMIN,
        port_tls!("admin.tls", tls.admin),
        port_auth!("admin.auth", auth.admin),
        GOSSIP,
        CLUSTER,
        PROCESS,
    ],
    secret: &["cluster.keys"],
    listener: &[],
    missing: &[
        "gossip.tls",
        "proxy.advertise-addr",
        "upstream.advertise-addr",
        "admin.advertise-addr",
    ],
};

/// The port for clients.
const PROXY: &[Key<Server>] = &[
    Key {
        name: "proxy.bind-addr",
        value: "HOST:PORT",
        default: ":8001",
        help: "Where clients connect",
        set: |s, text| address(text).map(|found| s.proxy = found),
    },
    Key {
        name: "proxy.redirect-addr",
        value: "HOST:PORT",
        default: "",
        help: "A second port for clients, without TLS, that only sends them to https://",
        set: |s, text| {
            s.redirect = if text.is_empty() { None } else { Some(address(text)?) };
            Ok(())
        },
    },
    Key {
        name: "proxy.redirect-port",
        value: "NUMBER",
        default: "(that of proxy.bind-addr)",
        help: "Where clients reach https://, if the port is another one outside",
        set: |s, text| {
            let port = text.parse().ok().filter(|port| *port > 0);
            let wrong = || format!("expected a port from 1 to 65535, not {text:?}");
            s.node.redirect = Some(port.ok_or_else(wrong)?);
            Ok(())
        },
    },
    Key {
        name: "proxy.public-url",
        value: "https://*.DOMAIN",
        default: "",
        help: "How clients reach the endpoints from outside, as agents are told; * is the endpoint",
        set: |s, text| {
            let wrong = || format!("expected such as https://*.example.com, not {text:?}");
            let found = PublicUrl::parse(text);
            s.node.public_url = if text.is_empty() { None } else { Some(found.ok_or_else(wrong)?) };
            Ok(())
        },
    },
    Key {
        name: "proxy.timeout.head",
        value: "DURATION",
        default: "10s",
        help: "For a request's head to arrive",
        set: |s, text| timeout(text).map(|found| s.limits.head_timeout = found),
    },
    Key {
        name: "proxy.timeout.response",
        value: "DURATION",
        default: "10m",
        help: "For a response to begin after the last byte of the request was forwarded",
        set: |s, text| timeout(text).map(|found| s.limits.response_timeout = found),
    },
    Key {
        name: "proxy.timeout.body",
        value: "DURATION",
        default: "5m",
        help: "For a body that has stopped arriving",
        set: |s, text| timeout(text).map(|found| s.limits.body_timeout = found),
    },
    Key {
        name: "proxy.timeout.write",
        value: "DURATION",
        default: "5m",
        help: "For a client that has stopped reading",
        set: |s, text| timeout(text).map(|found| s.limits.write_timeout = found),
    },
    Key {
        name: "proxy.timeout.idle",
        value: "DURATION",
        default: "11m",
        help: "For a client's connection between requests",
        set: |s, text| timeout(text).map(|found| s.limits.idle_timeout = found),
    },
    Key {
        name: "proxy.timeout.discard",
        value: "DURATION",
        default: "1m",
        help: "For a client that goes on sending a request that is answered",
        set: |s, text| timeout(text).map(|found| s.limits.discard_timeout = found),
    },
    Key {
        name: "proxy.half-close",
        value: "abort|keep",
        default: "abort",
        help: "What becomes of a silent call whose client sent FIN",
        set: |s, text| match text {
            "abort" => {
                s.limits.half_close_timeout = Limits::default().half_close_timeout;
                Ok(())
            }
            "keep" => {
                s.limits.half_close_timeout = AGES;
                Ok(())
            }
            _ => Err(format!("expected abort or keep, not {text:?}")),
        },
    },
    Key {
        name: "proxy.limit.connections",
        value: "NUMBER",
        default: "65536",
        help: "Connections of one worker, all ports together",
        set: |s, text| count(text, 1 << 24).map(|found| s.limits.connections = found),
    },
    Key {
        name: "proxy.limit.head",
        value: "SIZE",
        default: "64KiB",
        help: "Bytes of a request's or response's head",
        set: |s, text| within(text, 1024, HEAD_MAX).map(|found| s.limits.head_bytes = found),
    },
    Key {
        name: "proxy.limit.headers",
        value: "NUMBER",
        default: "1000",
        help: "Fields of a head",
        set: |s, text| count(text, FIELDS_MAX).map(|found| s.limits.head_fields = found),
    },
    Key {
        name: "proxy.limit.streams",
        value: "NUMBER",
        default: "128",
        help: "Requests at once on one connection by HTTP/2; no more than upstream.limit.streams",
        set: |s, text| count(text, 4096).map(|found| s.limits.client_streams = found),
    },
    Key {
        name: "proxy.trusted-proxies",
        value: "NETWORK...",
        default: "",
        help: "Proxies in front whose X-Forwarded-* are believed; a CIDR; repeatable",
        set: |s, text| {
            if text.is_empty() {
                s.node.trusted_proxies.clear();
                return Ok(());
            }
            networks(text).map(|found| s.node.trusted_proxies.extend(found))
        },
    },
    Key {
        name: "proxy.endpoints-file",
        value: "FILE",
        default: "",
        help: "What is said of endpoints: their hosts, and who may ask them for what",
        set: |s, text| tls::file(&mut s.endpoints_file, text),
    },
    Key {
        name: "proxy.via",
        value: "true|false",
        default: "false",
        help: "Tell services by Via that a request came through a proxy; some then do not compress",
        set: |s, text| flag(text).map(|found| s.node.via = found),
    },
    Key {
        name: "proxy.agents",
        value: "true|false",
        default: "false",
        help: "Let agents connect here too, so that they and clients share one address",
        set: |s, text| flag(text).map(|found| s.node.agents_at_proxy = found),
    },
    Key {
        name: "proxy.http2",
        value: "true|false",
        default: "true",
        help: "Speak HTTP/2 with clients that choose it, beside HTTP/1",
        set: |s, text| flag(text).map(|found| s.node.http2 = found),
    },
];

/// What services learn of the certificates of clients.
const CLIENT_CERT: &[Key<Server>] = &[Key {
    name: "proxy.tls.forward-client-cert",
    value: "true|false",
    default: "false",
    help: "Tell services by Client-Cert which certificate a client has shown",
    set: |s, text| flag(text).map(|found| s.node.client_cert = found),
}];

/// The port for agents.
const UPSTREAM: &[Key<Server>] = &[
    Key {
        name: "upstream.bind-addr",
        value: "HOST:PORT",
        default: ":8002",
        help: "Where agents connect",
        set: |s, text| address(text).map(|found| s.upstream = found),
    },
    Key {
        name: "upstream.heartbeat",
        value: "DURATION",
        default: "10s",
        help: "Between two pings on a tunnel; silence for twice as long ends it",
        set: |s, text| positive(text).map(|found| s.limits.heartbeat = found),
    },
    Key {
        name: "upstream.timeout.write",
        value: "DURATION",
        default: "30s",
        help: "For an agent, or another node, that has stopped reading its tunnel",
        set: |s, text| timeout(text).map(|found| s.limits.tunnel_write_timeout = found),
    },
    Key {
        name: "upstream.limit.streams",
        value: "NUMBER",
        default: "1024",
        help: "Calls at once on one tunnel",
        set: |s, text| count(text, 1 << 20).map(|found| s.limits.streams = found),
    },
    Key {
        name: "upstream.limit.stream-window",
        value: "SIZE",
        default: "16MiB",
        help: "Bytes that one call may have under way",
        set: |s, text| {
            within(text, 1 << 16, 1 << 30).map(|found| s.limits.window_bytes_max = found)
        },
    },
    Key {
        name: "upstream.limit.tunnel-window",
        value: "SIZE",
        default: "256MiB",
        help: "Bytes that all calls of a tunnel may have under way; 128KiB at least for each of upstream.limit.streams",
        set: |s, text| within(text, 1 << 17, 1 << 36).map(|found| s.limits.tunnel_bytes = found),
    },
    Key {
        name: "upstream.rebalance.threshold",
        value: "PERCENT|off",
        default: "20%",
        help: "Above its share by more than this, a node has agents move",
        set: |s, text| {
            s.node.rebalance.threshold_permille = match text {
                "off" => None,
                _ => Some(permille(text, 100).map_err(or_off)?),
            };
            Ok(())
        },
    },
    Key {
        name: "upstream.rebalance.rate",
        value: "PERCENT",
        default: "0.5%",
        help: "Of its tunnels, in a second, and at least one",
        set: |s, text| permille(text, 1).map(|found| s.node.rebalance.rate_permille = found),
    },
    Key {
        name: "upstream.rebalance.min",
        value: "NUMBER",
        default: "50",
        help: "A node with so few tunnels keeps them",
        set: |s, text| {
            let least = count(text, 1 << 32)?;
            s.node.rebalance.least = u64::try_from(least).unwrap_or(u64::MAX);
            Ok(())
        },
    },
];

/// The port for operators.
const ADMIN: &[Key<Server>] = &[Key {
    name: "admin.bind-addr",
    value: "HOST:PORT",
    default: "127.0.0.1:8003",
    help: "Where operators ask: health, metrics, status",
    set: |s, text| address(text).map(|found| s.admin = found),
}];

/// The port for other nodes.
const GOSSIP: &[Key<Server>] = &[
    Key {
        name: "gossip.bind-addr",
        value: "HOST:PORT",
        default: "127.0.0.1:8004",
        help: "Where other nodes connect, TCP and UDP",
        set: |s, text| address(text).map(|found| s.gossip = found),
    },
    Key {
        name: "gossip.advertise-addr",
        value: "HOST:PORT",
        default: "(as bound)",
        help: "Where other nodes reach that; an address, not a name",
        set: |s, text| reachable(text).map(|found| s.gossip_advertised = Some(found)),
    },
];

/// What nodes have in common, and how they find each other.
const CLUSTER: &[Key<Server>] = &[
    Key {
        name: "cluster.node-id",
        value: "NAME",
        default: "(pico- and 8 digits)",
        help: "What this node is called, at most 64 characters",
        set: |s, text| {
            s.node.node_id = name(text)?;
            s.named = true;
            Ok(())
        },
    },
    Key {
        name: "cluster.name",
        value: "NAME",
        default: "pico",
        help: "What the cluster is called, at most 64 characters",
        set: |s, text| name(text).map(|found| s.cluster = found),
    },
    Key {
        name: "cluster.join",
        value: "HOST:PORT...",
        default: "",
        help: "The gossip port of another node, or a name or _service of several; repeatable",
        set: |s, text| {
            if text.is_empty() {
                s.join.clear();
                return Ok(());
            }
            places(text).map(|found| s.join.extend(found))
        },
    },
    Key {
        name: "cluster.join-timeout",
        value: "DURATION",
        default: "10s",
        help: "For joining; then the node is ready with what it knows",
        set: |s, text| positive(text).map(|found| s.join_timeout = found),
    },
    Key {
        name: "cluster.abort-if-join-fails",
        value: "true|false",
        default: "false",
        help: "End with 1 if nobody was found in that time",
        set: |s, text| flag(text).map(|found| s.abort = found),
    },
    Key {
        name: "cluster.shortcut-requests",
        value: "NUMBER|off",
        default: "1000",
        help: "So many in 10 s by one link give an agent a shortcut to that node",
        set: |s, text| {
            let many = if matches!(text, "off" | "0") { 0 } else { count(text, 1_000_000_000)? };
            s.node.shortcut_requests = u32::try_from(many).unwrap_or(u32::MAX);
            Ok(())
        },
    },
    Key {
        name: "cluster.keys",
        value: "KEY...",
        default: "",
        help: "A secret of all nodes, from pico keygen; repeatable, the first one seals",
        set: |s, text| {
            if text.is_empty() {
                s.keys.clear();
                return Ok(());
            }
            keys(text).map(|found| s.keys.extend(found))
        },
    },
    Key {
        name: "cluster.keys-file",
        value: "FILE",
        default: "",
        help: "A file of further keys, one a line",
        set: |s, text| {
            s.keys_file = Some(text.into()).filter(|_| !text.is_empty());
            Ok(())
        },
    },
    Key {
        name: "cluster.revocations-file",
        value: "FILE",
        default: "",
        help: "Keeps what pico revoke has ended for the next start",
        set: |s, text| tls::file(&mut s.revocations_file, text),
    },
    Key {
        name: "cluster.insecure",
        value: "true|false",
        default: "false",
        help: "Let nodes without keys speak beyond this machine",
        set: |s, text| flag(text).map(|found| s.insecure = found),
    },
];

/// The process.
const PROCESS: &[Key<Server>] = &[
    Key {
        name: "drain-delay",
        value: "DURATION",
        default: "5s",
        help: "How long new requests are served after a signal to stop, and after each that still comes; at most half of grace-period",
        set: |s, text| duration(text).map(|found| s.node.drain_delay = found),
    },
    Key {
        name: "grace-period",
        value: "DURATION",
        default: "1m",
        help: "How long until what is under way is cut, drain-delay included; to close takes some seconds more",
        set: |s, text| duration(text).map(|found| s.node.grace_period = found),
    },
    Key {
        name: "workers",
        value: "NUMBER",
        default: "(one per core, up to 16)",
        help: "Threads that carry requests",
        set: |s, text| {
            let number = count(text, WORKERS_MAX)?;
            s.workers = u16::try_from(number).unwrap_or(1);
            Ok(())
        },
    },
    Key {
        name: "log.level",
        value: "LEVEL",
        default: "info",
        help: "off, error, warn, info or debug, and of a part: warn,request=info",
        set: |s, text| Levels::parse(text, &PARTS).map(|found| s.logs.levels = found),
    },
    Key {
        name: "log.format",
        value: "auto|text|json",
        default: "auto",
        help: "How it is logged, on standard error; auto is text on a terminal, else json",
        set: |s, text| Format::parse(text).map(|found| s.logs.format = found),
    },
];

/// What of a node can be logged.
const PARTS: [Part; 4] = [Part::Request, Part::Upstream, Part::Cluster, Part::Process];

/// A size within bounds.
fn within(text: &str, min: usize, max: usize) -> Result<usize, String> {
    let bytes = size(text)?;
    if (min..=max).contains(&bytes) {
        Ok(bytes)
    } else {
        Err(format!("expected {min} to {max} bytes, not {text:?}"))
    }
}
