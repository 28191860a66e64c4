//! The configuration keys of `pico agent`.

use super::listener_keys::{CERTIFICATE_KEYS, ListenerKey, Scope, Section};
use super::{AdminAddress, Agent, inspector};
use crate::config::document::ROUTES_KEY;
use crate::config::key::{Key, Keys, Parser, key};
use crate::config::tls::{self, client_tls, set_file};
use crate::config::value::{
    flag, parse_count, parse_duration, parse_listen_address, parse_optional,
    parse_positive_duration, parse_timeout, parse_worker_count,
};
use crate::log::{Format, Levels, Part};
use crate::parse::address::split_url;
use crate::parse::secret::parse_token;
use crate::parse::suggest::parse_keyword;
use crate::transport::proxy::{self, ProxyUrl};
use pico_core::Limits;
use pico_core::agent::{Server, TUNNELS_MAX};
use std::net::SocketAddr;
use std::sync::LazyLock;

/// All configuration keys of `pico agent`, grouped by topic.
pub static KEYS: LazyLock<Keys<Agent>> = LazyLock::new(|| Keys {
    groups: groups().leak(),
    common: &[
        ("connect.url", "Server URL"),
        ("connect.token-file", "File with the token to present to the server"),
        ("connect.tls.root-cas", "Additional CAs to trust for the server"),
        ("service.host-header", "Host header sent to the service"),
        ("log.level", "off, error, warn, info or debug"),
    ],
    secret_names: &[
        "connect.token",
        proxy::CONFIG_KEY,
        "service.request-headers",
        "service.response-headers",
    ],
    allowed_in_listener: names_in_listener().leak(),
    unsupported: &[],
});

fn groups() -> Vec<(&'static str, &'static [Key<Agent>])> {
    let (certificates, verification) = service_keys(Section::Tls).split_at(CERTIFICATE_KEYS.len());
    vec![
        ("Server connection", SERVER),
        ("Server TLS", SERVER_TLS),
        ("Service TLS", certificates),
        ("Service connection", service_keys(Section::Connection)),
        ("Service connection", service_keys(Section::Forwarding)),
        ("Service connection", RESUMPTION),
        ("Service TLS", verification),
        ("Service connection", SERVICE_CONNECTIONS),
        ("Service connection", service_keys(Section::Headers)),
        ("Health checks", service_keys(Section::Health)),
        ("Access control", service_keys(Section::Access)),
        ("Tunnels", TUNNEL),
        ("Monitoring", ADMIN),
        ("Inspector", inspector::KEYS),
        ("Shutdown and workers", SHUTDOWN),
        ("Logging", LOGGING),
        ("Shutdown and workers", WORKERS),
    ]
}

/// Returns the `service` keys that set the defaults for a section of the listeners' keys.
fn service_keys(section: Section) -> &'static [Key<Agent>] {
    let keys = ListenerKey::agent_wide(section).map(|ListenerKey { key: own, .. }| {
        let name = format!("service.{}", own.name).leak();
        own.copy_as(name, Parser::Shared(set_default))
    });
    keys.collect::<Vec<_>>().leak()
}

fn set_default(agent: &mut Agent, name: &str, text: &str) -> Result<(), String> {
    let row = name.strip_prefix("service.").and_then(ListenerKey::find);
    row.expect("`service_keys` takes the name from a row").key.set(&mut agent.defaults, text)
}

fn names_in_listener() -> Vec<&'static str> {
    let keys = ListenerKey::all().filter(|key| key.has_scope(Scope::Listener));
    ["endpoint", "addr", ROUTES_KEY].into_iter().chain(keys.map(ListenerKey::name)).collect()
}

/// Keys for connecting and authenticating to the server.
const SERVER: &[Key<Agent>] = &[
    key("connect.url", "URL", "http://localhost:8002")
        .help("URL of the server's upstream port")
        .set(|a, text| {
            let ((host, port), path, tls) = split_url(text, &["http", "ws"])?;
            let prefix = path.trim_end_matches('/').to_owned();
            a.secure = tls;
            a.options.server = Server { host, port, prefix };
            Ok(())
        }),
    key("connect.token", "TOKEN", "")
        .help("Token that the agent presents to the server, or an invite")
        .set(|a, text| parse_token(text).map(|token| a.set_configured_token(token))),
    key("connect.token-file", "FILE", "")
        .help(
            "File that contains the token on a single line. The agent reloads the file when it \
               changes",
        )
        .set(|a, text| set_file(&mut a.token_file, text)),
    key("connect.timeout", "DURATION", "(5s to connect, 10s for the handshake)")
        .help("Timeout for connecting to one server address and, separately, for the handshake")
        .set(|a, text| {
            let found = parse_positive_duration(text)?;
            a.limits.dial_timeout = found;
            a.limits.handshake_timeout = found;
            Ok(())
        }),
    Key::proxy_url(proxy::CONFIG_KEY, |a, text| {
        ProxyUrl::parse(text).map(|found| a.proxy_url = found)
    }),
];

const SERVER_TLS: &[Key<Agent>] = client_tls!("connect.tls", tls);

/// The key for the resumption of TCP connections.
const RESUMPTION: &[Key<Agent>] = &[key("service.resume-for", "DURATION", "5m")
    .help(
        "Maximum time to keep an interrupted TCP connection open for pico forward to resume \
               it; 0s disables resumption",
    )
    .set(|a, text| parse_duration(text).map(|found| a.options.resume_timeout = found))];

/// Timeouts and keep-alive for connections to services.
const SERVICE_CONNECTIONS: &[Key<Agent>] = &[
    key("service.timeout.body", "DURATION", "1h")
        .help("Maximum time to wait for more of a response body, or off")
        .set(|a, text| parse_timeout(text).map(|found| a.limits.stall_timeout = found)),
    key("service.timeout.write", "DURATION", "5m")
        .help("Maximum time to wait for a service that has stopped reading a request, or off")
        .set(|a, text| parse_timeout(text).map(|found| a.limits.write_timeout = found)),
    key("service.timeout.unresponsive", "DURATION", "20s")
        .help(
            "Maximum time for a service to acknowledge a liveness probe before its open gRPC \
               streams fail, or off",
        )
        .set(|a, text| parse_timeout(text).map(|found| a.options.unresponsive_timeout = found)),
    key("service.keep-alive", "true|false", "true")
        .help("Reuse connections to services for multiple requests. Required for NTLM")
        .set(|a, text| {
            a.limits.pool_idle = if flag(text)? { Limits::default().pool_idle } else { 0 };
            Ok(())
        }),
];

/// Keys for the agent's tunnels.
const TUNNEL: &[Key<Agent>] = &[
    key("connect.heartbeat", "DURATION", "10s")
        .help(
            "Interval between pings on a tunnel. A tunnel is closed after two intervals \
               without incoming data. Only with the default, its TCP connections and WebSockets \
               survive an outage of 90s",
        )
        .set(|a, text| parse_positive_duration(text).map(|found| a.limits.heartbeat = found)),
    key("connect.write-timeout", "DURATION", "30s")
        .help(
            "Maximum time to wait for a server that has stopped reading from a tunnel, or off. A \
               value of 30s or more can be extended for an agent's TCP connections and WebSockets",
        )
        .set(|a, text| parse_timeout(text).map(|found| a.limits.tunnel_write_timeout = found)),
    key("connect.tunnels", "NUMBER", "2")
        .help(
            "Maximum number of tunnels per endpoint. Additional tunnels go to other nodes for \
               failover, or let requests bypass large bodies on a high-latency link",
        )
        .set(|a, text| parse_count(text, TUNNELS_MAX).map(|found| a.options.tunnels = found)),
    key("connect.limit.streams", "NUMBER", "16384")
        .help("Maximum number of concurrent requests and WebSockets per tunnel")
        .set(|a, text| parse_count(text, 1 << 20).map(|found| a.limits.streams = found)),
    key("connect.limit.dials", "NUMBER", "256")
        .help("Maximum number of concurrent registration attempts per worker")
        .set(|a, text| parse_count(text, 65_536).map(|found| a.limits.dials = found)),
];

/// The key that enables the admin port.
const ADMIN: &[Key<Agent>] = &[key("admin.bind-addr", "HOST:PORT", "")
    .with_agent_variable()
    .help(
        "Address to listen on for /health, /ready and /metrics. If not set, the agent opens no \
           port. Agents ignore PICO_ADMIN_BIND_ADDR, which is for nodes",
    )
    .set(|a, text| {
        let named = text.rsplit_once(':').filter(|_| text.parse::<SocketAddr>().is_err());
        let name = named.map(|(host, _)| host.to_owned());
        let address = parse_optional(text, parse_listen_address)?;
        a.admin = address.map(|address| AdminAddress { address, name });
        Ok(())
    })];

/// Keys for graceful shutdown.
const SHUTDOWN: &[Key<Agent>] = &[key("grace-period", "DURATION", "1m")
    .help(
        "Maximum time for in-flight requests to finish after a shutdown signal. For pico http, \
           pico tcp and pico udp on a terminal, the default is 1s",
    )
    .set(|a, text| parse_duration(text).map(|found| a.options.grace_period = found))];

/// Keys for the log and the access log.
const LOGGING: &[Key<Agent>] = &[
    key("log.level", "LEVEL", "warn")
        .help(
            "Log level: off, error, warn, info or debug. Override it per component (request, \
               tunnel, service, process) as in warn,tunnel=info. If not set, events that the \
               agent prints on standard output are not also logged",
        )
        .set(|a, text| Levels::parse(text, &LOG_COMPONENTS).map(|found| a.logs.levels = found)),
    Key::log_format(|a, text| Format::parse(text).map(|found| a.logs.format = found)),
    key("access-log.file", "FILE", "")
        .help("File to which the agent appends one line per request")
        .set(|a, text| set_file(&mut a.access_log.file, text)),
    key("access-log.format", "text|json", "text").help("Format of the access log").set(
        |a, text| {
            parse_keyword(text, &[("text", false), ("json", true)])
                .map(|found| a.access_log.json = found)
        },
    ),
    key("access-log.query", "true|false", "false")
        .help(
            "Include query strings in the access log and all other request output. Query \
               strings may contain secrets",
        )
        .set(|a, text| flag(text).map(|found| a.options.log_queries = found)),
];

/// The resources of the process.
const WORKERS: &[Key<Agent>] = &[
    key("workers", "NUMBER", "1")
        .help(
            "Number of worker threads. Listeners are divided among the workers, so the agent \
           starts at most one worker per listener",
        )
        .set(|a, text| parse_worker_count(text).map(|found| a.workers = found)),
    key("memory-limit", "SIZE", "(the container's or machine's memory)")
        .help(
            "Memory that the process may use. Flow-control windows and buffered data are \
               limited to fit, and stalled transfers are reset if necessary",
        )
        .set(|a, text| {
            crate::config::value::parse_memory_limit(text).map(|found| a.options.memory = found)
        }),
];

/// The log components that an agent has.
const LOG_COMPONENTS: [Part; 4] = [Part::Request, Part::Tunnel, Part::Service, Part::Process];
