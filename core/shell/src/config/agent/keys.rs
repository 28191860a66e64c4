//! The keys of `pico agent`.

use super::{Agent, Spoken, host_header_of};
use crate::config::address::split_tls;
use crate::config::key::{Key, Keys};
use crate::config::proxy::{self, ProxyUrl};
use crate::config::server::WORKERS_MAX;
use crate::config::tls::{self, client_tls, file};
use crate::config::value::{count, duration, flag, positive, timeout};
use crate::config::{Format, Levels, Part};
use pico_core::Limits;
use pico_core::agent::{Server, TUNNELS_MAX};

/// The keys, in the order of `--help`.
pub(crate) static KEYS: Keys<Agent> = Keys {
    groups: &[
        SERVER,
        client_tls!("connect.tls", tls),
        client_tls!("service.tls", service_tls),
        SERVICE,
        ACCESS,
        TUNNEL,
        PROCESS,
    ],
    secret: &["connect.token", proxy::KEY],
    listener: &[
        "endpoint",
        "addr",
        "host-header",
        "protocol",
        "access.methods",
        "access.paths",
        "access.networks",
        "access.users-file",
        "tls.root-cas",
        "tls.cert",
        "tls.key",
        "tls.server-name",
        "tls.insecure-skip-verify",
    ],
    missing: &[],
};

/// Where the agent connects, and as whom.
const SERVER: &[Key<Agent>] = &[
    Key {
        name: "connect.url",
        value: "URL",
        default: "http://localhost:8002",
        help: "The node's upstream port",
        set: |a, text| {
            let ((host, port), path, tls) = split_tls(text, &["http", "ws"])?;
            let prefix = path.trim_end_matches('/').to_owned();
            a.secure = tls;
            a.settings.server = Server { host, port, prefix };
            Ok(())
        },
    },
    Key {
        name: "connect.token",
        value: "TOKEN",
        default: "",
        help: "What the agent shows for itself",
        set: |a, text| {
            a.settings.token = Some(text.to_owned()).filter(|token| !token.is_empty());
            Ok(())
        },
    },
    Key {
        name: "connect.token-file",
        value: "FILE",
        default: "",
        help: "A file that holds that, in one line",
        set: |a, text| {
            a.token_file = Some(text.into()).filter(|_| !text.is_empty());
            Ok(())
        },
    },
    Key {
        name: "connect.timeout",
        value: "DURATION",
        default: "(5s to dial, 10s to shake hands)",
        help: "For dialling one address and for the handshake",
        set: |a, text| {
            let found = positive(text)?;
            (a.limits.dial_timeout, a.limits.handshake_timeout) = (found, found);
            Ok(())
        },
    },
    Key {
        name: proxy::KEY,
        value: "URL",
        default: "(what https_proxy says)",
        help: "The HTTP proxy by which the node is reached, or off",
        set: |a, text| ProxyUrl::parse(text).map(|found| a.proxy_url = found),
    },
];

/// The services.
const SERVICE: &[Key<Agent>] = &[
    Key {
        name: "service.protocol",
        value: "auto|http1|h2c|h2",
        default: "auto",
        help: "What services speak: h2 and h2c both mean HTTP/2; auto is that for gRPC alone",
        set: |a, text| Spoken::parse(text).map(|found| a.spoken = found),
    },
    Key {
        name: "service.host-header",
        value: "keep|rewrite|HOST",
        default: "keep",
        help: "The Host that services hear: the client's, their own address, or a fixed one",
        set: |a, text| host_header_of(text).map(|found| a.host_header = found),
    },
    Key {
        name: "service.tls.insecure-skip-verify",
        value: "true|false",
        default: "false",
        help: "Take any certificate of an https:// service: only for trying out",
        set: |a, text| flag(text).map(|found| a.service_tls.insecure = found),
    },
    Key {
        name: "service.timeout.body",
        value: "DURATION",
        default: "1h",
        help: "For a service's response whose body has stopped, or off",
        set: |a, text| timeout(text).map(|found| a.limits.stall_timeout = found),
    },
    Key {
        name: "service.timeout.write",
        value: "DURATION",
        default: "5m",
        help: "For a service that has stopped reading a request, or off",
        set: |a, text| timeout(text).map(|found| a.limits.write_timeout = found),
    },
    Key {
        name: "service.keep-alive",
        value: "true|false",
        default: "true",
        help: "Use a connection to a service for more than one request; NTLM needs it",
        set: |a, text| {
            a.limits.pool_idle = if flag(text)? { Limits::default().pool_idle } else { 0 };
            Ok(())
        },
    },
];

/// Who may ask the services for what, of those whom the node lets through.
const ACCESS: &[Key<Agent>] = &[
    Key {
        name: "service.access.methods",
        value: "METHOD...",
        default: "",
        help: "The methods that are let through; repeatable",
        set: |a, text| a.access.set("methods", text),
    },
    Key {
        name: "service.access.paths",
        value: "PATH...",
        default: "",
        help: "The paths that are, such as /hooks/new or /hooks/*; repeatable",
        set: |a, text| a.access.set("paths", text),
    },
    Key {
        name: "service.access.networks",
        value: "NETWORK...",
        default: "",
        help: "Where clients are that may ask; a CIDR; repeatable",
        set: |a, text| a.access.set("networks", text),
    },
    Key {
        name: "service.access.users-file",
        value: "FILE",
        default: "",
        help: "Names and passwords, name:password a line, of which clients have to show one",
        set: |a, text| a.access.set("users-file", text),
    },
];

/// Its tunnels.
const TUNNEL: &[Key<Agent>] = &[
    Key {
        name: "connect.heartbeat",
        value: "DURATION",
        default: "10s",
        help: "Between two pings on a tunnel; silence for twice as long ends it",
        set: |a, text| positive(text).map(|found| a.limits.heartbeat = found),
    },
    Key {
        name: "connect.write-timeout",
        value: "DURATION",
        default: "30s",
        help: "For a node that has stopped reading its tunnel, or off",
        set: |a, text| timeout(text).map(|found| a.limits.tunnel_write_timeout = found),
    },
    Key {
        name: "connect.tunnels",
        value: "NUMBER",
        default: "2",
        help: "Tunnels for each endpoint: to as many nodes, and beside large bodies on a long way",
        set: |a, text| count(text, TUNNELS_MAX).map(|found| a.settings.tunnels = found),
    },
    Key {
        name: "connect.limit.streams",
        value: "NUMBER",
        default: "1024",
        help: "Calls at once on one tunnel",
        set: |a, text| count(text, 2048).map(|found| a.limits.streams = found),
    },
    Key {
        name: "connect.limit.dials",
        value: "NUMBER",
        default: "256",
        help: "Endpoints that each worker registers at once",
        set: |a, text| count(text, 65_536).map(|found| a.limits.dials = found),
    },
];

/// The process.
const PROCESS: &[Key<Agent>] = &[
    Key {
        name: "grace-period",
        value: "DURATION",
        default: "1m",
        help: "How long calls under way may take after a signal to stop",
        set: |a, text| duration(text).map(|found| a.settings.grace = found),
    },
    Key {
        name: "log.level",
        value: "LEVEL",
        default: "warn",
        help: "off, error, warn, info or debug, and of a part: warn,tunnel=info; if nobody says, \
               what the screen shows is not logged too",
        set: |a, text| Levels::parse(text, &PARTS).map(|found| a.logs.levels = found),
    },
    Key {
        name: "log.format",
        value: "auto|text|json",
        default: "auto",
        help: "How it is logged, on standard error; auto is text on a terminal, else json",
        set: |a, text| Format::parse(text).map(|found| a.logs.format = found),
    },
    Key {
        name: "access-log.file",
        value: "FILE",
        default: "",
        help: "A file to which a line is added for each request",
        set: |a, text| file(&mut a.access_log.file, text),
    },
    Key {
        name: "access-log.format",
        value: "text|json",
        default: "text",
        help: "How these lines are written",
        set: |a, text| {
            a.access_log.json = match text.to_ascii_lowercase().as_str() {
                "text" => false,
                "json" => true,
                _ => return Err(format!("expected text or json, not {text:?}")),
            };
            Ok(())
        },
    },
    Key {
        name: "access-log.query",
        value: "true|false",
        default: "false",
        help: "Show paths with their query, there and wherever requests are shown; it may hold secrets",
        set: |a, text| flag(text).map(|found| a.settings.log_queries = found),
    },
    Key {
        name: "workers",
        value: "NUMBER",
        default: "1",
        help: "Threads that share the listeners, no more than there are of these",
        set: |a, text| {
            let number = count(text, WORKERS_MAX)?;
            a.workers = u16::try_from(number).unwrap_or(1);
            Ok(())
        },
    },
];

/// What of an agent can be logged.
const PARTS: [Part; 4] = [Part::Request, Part::Tunnel, Part::Service, Part::Process];
