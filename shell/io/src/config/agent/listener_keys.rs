//! The keys of a listener. Flags, variables, files, routes, help and the reference all take a key
//! from its row.

use self::ListenerKind::{Folder, Http, Tcp, Udp};
use self::Scope::{Agent, Listener, Route};
use self::Section::{Access, Connection, Forwarding, Headers, Health, Tls};
use super::health_check::{THRESHOLD_MAX, parse_interval, parse_probe};
use super::listener::ListenerSettings;
use super::public_ports::{self, PortRequest};
use super::{HttpVersion, headers, parse_host_header};
use crate::config::key::{Key, Row, Setter, key, list};
use crate::config::tls::{self, client_tls};
use crate::config::value::{flag, parse_count, parse_duration, parse_positive_duration};
use crate::parse::suggest::parse_keyword;
use pico_core::internal::agent::{ForwardedHost, ProxyProtocol};
use pico_core::internal::rules::{self, Effect};
use std::sync::LazyLock;
use std::time::Duration;

/// A key that can differ between listeners.
#[derive(Clone)]
pub(crate) struct ListenerKey {
    pub(in crate::config) section: Section,
    /// The listeners that can have the key.
    pub(in crate::config) kinds: &'static [ListenerKind],
    /// Where the key can be written.
    pub(in crate::config) scopes: &'static [Scope],
    /// The key with its name in a listener, which lacks the prefix `service.`.
    pub(in crate::config) key: Key<ListenerSettings>,
}

/// A group of keys. It determines their topic in `--help`, their row in the reference, and when
/// they are read from a listener, which is the order of their errors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Section {
    /// The keys that have their own row in the reference.
    Connection,
    /// How requests and connections are passed to the service. Most new keys belong here.
    Forwarding,
    Tls,
    Headers,
    Health,
    Access,
}

/// What a listener serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ListenerKind {
    /// An HTTP service.
    Http,
    /// A local folder, over HTTP.
    Folder,
    /// A TCP service.
    Tcp,
    /// A UDP service.
    Udp,
}

/// A place where a key can be written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scope {
    /// `service.NAME` in the file, with its flag and variable, as the default for all listeners.
    Agent,
    /// An item of `listeners`.
    Listener,
    /// An item of `routes`, and an option of `--route`.
    Route,
}

/// The listeners' keys, other than those in [`CERTIFICATE_KEYS`] and those of rules.
const ROWS: &[ListenerKey] = &[
    key("spa", "true|false", "false")
        .help(
            "Serve a folder's `index.html` for the pages of a \
             [single-page app](agent.md#folders)",
        )
        .store(|l, text| flag(text).map(|found| l.spa = found))
        .place(Connection, &[Folder], &[Listener, Route]),
    key(public_ports::KEY, "true|false|NUMBER", "false")
        .help("Request a public port for this TCP or UDP listener, as `--public-port` does")
        .store(|l, text| PortRequest::parse(text).map(|found| l.public_port = found))
        .place(Connection, &[Tcp, Udp], &[Listener]),
    key("protocol", "auto|http1|h2c|h2|tcp|udp", "auto")
        .help(
            "Protocol to use with services. h2 and h2c both mean HTTP/2. auto uses HTTP/2 for \
             gRPC and HTTP/1 for everything else. tcp and udp forward raw data",
        )
        .store(|l, text| HttpVersion::parse(text).map(|found| l.protocol = found))
        .place(Connection, &[Http, Tcp, Udp], &[Agent, Listener, Route]),
    key("proxy-protocol", "off|v1|v2", "off")
        .help("Send TCP services a PROXY protocol header with the client's address")
        .store(|l, text| parse_proxy_protocol(text).map(|found| l.proxy_protocol = found))
        .place(Connection, &[Tcp], &[Agent, Listener]),
    key("host-header", "keep|rewrite|HOST", "keep")
        .help(
            "Host header to send to services: the client's (keep), the service's own address \
             (rewrite), or a fixed value, which is also the default for SNI",
        )
        .store(|l, text| parse_host_header(text).map(|found| l.host_header = found))
        .place(Connection, &[Http], &[Agent, Listener, Route]),
    key("forwarded-host", "public|local", "public")
        .help(
            "Origin to send in X-Forwarded-Host and X-Forwarded-Proto: the one that the client \
             requested (public), or the service's own (local). local also rewrites Host, and \
             suits development servers",
        )
        .store(|l, text| parse_forwarded_host(text).map(|found| l.forwarded_host = found))
        .place(Forwarding, &[Http], &[Agent, Listener, Route]),
    key("retry-for", "DURATION", "0s")
        .help(
            "Maximum time to hold a request while its service accepts no connections, for \
             example during a restart",
        )
        .store(|l, text| parse_duration_or_off(text).map(|found| l.retry_for = found))
        .place(Forwarding, &[Http, Tcp, Udp], &[Agent, Listener, Route]),
    key("standby", "true|false", "false")
        .help("Serve only while the endpoint has no other usable agent")
        .store(|l, text| flag(text).map(|found| l.role.standby = found))
        .place(Forwarding, &[Http, Folder, Tcp, Udp], &[Agent, Listener]),
    key("sticky", "true|false", "false")
        .help("Send all requests from one client address to the same agent of the endpoint")
        .store(|l, text| flag(text).map(|found| l.role.sticky = found))
        .place(Forwarding, &[Http, Folder, Tcp, Udp], &[Agent, Listener]),
    key("tls.insecure-skip-verify", "true|false", "false")
        .help(
            "Do not verify the certificates of https:// services. Insecure: use only for \
             testing",
        )
        .store(|l, text| flag(text).map(|found| l.tls.insecure = found))
        .place(Tls, &[Http], &[Agent, Listener, Route]),
    list("request-headers", "NAME:VALUE", "")
        .help(
            "Set a header of requests to services. {client_ip} stands for the client's \
             address. An empty value removes the header",
        )
        .store(|l, text| headers::add_rule(&mut l.headers.request, text))
        .place(Headers, &[Http, Folder], &[Agent, Listener, Route]),
    list("response-headers", "NAME:VALUE", "")
        .help("Set a header of services' responses. An empty value removes the header")
        .store(|l, text| headers::add_rule(&mut l.headers.response, text))
        .place(Headers, &[Http, Folder], &[Agent, Listener, Route]),
    key("health-check", "off|tcp|/PATH", "off")
        .help(
            "Check services with a TCP connection, or with a GET request for this path that \
             must get a status from 200 to 399. Nodes prefer agents whose service is healthy",
        )
        .store(|l, text| parse_probe(text).map(|found| l.health.probe = found))
        .place(Health, &[Http, Tcp], &[Agent, Listener]),
    key("health-check-interval", "DURATION", "2s")
        .help("Time from the end of one health check to the start of the next, at least 10ms")
        .store(|l, text| parse_interval(text).map(|found| l.health.timing.interval = found))
        .place(Health, &[Http, Tcp], &[Agent, Listener]),
    key("health-check-timeout", "DURATION", "2s")
        .help("Maximum time for a health check to connect and receive the response headers")
        .store(|l, text| parse_positive_duration(text).map(|found| l.health.timing.timeout = found))
        .place(Health, &[Http, Tcp], &[Agent, Listener]),
    key("health-check-failures", "NUMBER", "3")
        .help("Number of consecutive failed health checks that make a service unhealthy")
        .store(|l, text| {
            parse_count(text, THRESHOLD_MAX)
                .map(|found| l.health.timing.unhealthy_threshold = found)
        })
        .place(Health, &[Http, Tcp], &[Agent, Listener]),
    key("health-check-successes", "NUMBER", "2")
        .help("Number of consecutive passed health checks that make a service healthy again")
        .store(|l, text| {
            parse_count(text, THRESHOLD_MAX).map(|found| l.health.timing.healthy_threshold = found)
        })
        .place(Health, &[Http, Tcp], &[Agent, Listener]),
    key("access.users-file", "FILE", "")
        .security()
        .help(
            "Require HTTP Basic authentication with the users in this file, one name:password \
             per line",
        )
        .set_by_name(set_access)
        .place(Access, &[Http, Folder], &[Agent, Listener]),
    key("access.private", "true|false", "false")
        .security()
        .help(
            "Allow only HTTP clients that have opened the link that the agent prints, and only \
             TCP clients that present a token of the same user as the agent's token",
        )
        .set_by_name(set_access)
        .place(Access, &[Http, Folder, Tcp], &[Agent, Listener]),
    key("access.public", "true|false", "false")
        .help(
            "Declare that anyone may use an HTTP endpoint, which is otherwise closed unless it is \
             protected. The server's rules and tokens still apply",
        )
        .set_by_name(set_access)
        .place(Access, &[Http, Folder, Tcp, Udp], &[Agent, Listener]),
    key("access.link-lifetime", "DURATION", "(24h)")
        .help("Time after which the link of a private HTTP listener expires")
        .set_by_name(set_access)
        .place(Access, &[Http, Folder], &[Agent, Listener]),
];

/// The TLS keys that all outbound connections have.
pub(super) const CERTIFICATE_KEYS: &[Key<ListenerSettings>] = client_tls!("tls", tls);

/// The order of the `access` keys in help and `pico config show`. Any other keys follow.
const ACCESS_ORDER: [&str; 13] = [
    "access.public",
    "access.methods",
    "access.paths",
    "access.networks",
    "access.deny-networks",
    "access.users-file",
    "access.private",
    "access.link-lifetime",
    "access.allow",
    "access.public-paths",
    "access.open-paths",
    "access.protected-paths",
    "access.cors-preflight",
];

static ALL: LazyLock<Vec<ListenerKey>> = LazyLock::new(|| {
    let certificate_keys = (CERTIFICATE_KEYS.iter().cloned())
        .map(|key| key.place(Tls, &[Http], &[Agent, Listener, Route]));
    let rule_keys = rules::KEYS.iter().filter_map(ListenerKey::from_rule_key);
    let mut all: Vec<_> = certificate_keys.chain(ROWS.iter().cloned()).chain(rule_keys).collect();
    all.sort_by_key(|key| {
        let position = ACCESS_ORDER.iter().position(|name| *name == key.name());
        (key.section == Access).then_some(position.unwrap_or(usize::MAX))
    });
    all
});

impl ListenerKey {
    /// Iterates over all keys. `endpoint`, `addr` and `routes` are not settings, and have no row.
    pub(crate) fn all() -> impl Iterator<Item = &'static Self> + Clone {
        ALL.iter()
    }

    /// Iterates over the keys of a section that the agent has as `service.NAME`.
    pub(crate) fn agent_wide(section: Section) -> impl Iterator<Item = &'static Self> + Clone {
        Self::all().filter(move |key| key.section == section && key.has_scope(Agent))
    }

    pub(super) fn find(name: &str) -> Option<&'static Self> {
        Self::all().find(|key| key.name() == name)
    }

    fn from_rule_key(rule_key: &rules::Key) -> Option<Self> {
        let agent = rule_key.agent.as_ref()?;
        let name = format!("access.{}", rule_key.name).leak();
        let key = match rule_key.item_placeholder() {
            Some(item) => list(name, item, ""),
            None => key(name, "true|false", "false"),
        };
        let (key, kinds): (_, &[_]) = match agent.effect {
            Effect::RestrictsClients => (key.security(), &[Http, Folder, Tcp, Udp]),
            Effect::RestrictsUsers => (key.security(), &[Http, Folder, Tcp]),
            Effect::RestrictsRequests => (key.security(), &[Http, Folder]),
            Effect::ExemptsRequests => (key, &[Http, Folder]),
        };
        Some(key.help(agent.help).set_by_name(set_access).place(Access, kinds, &[Agent, Listener]))
    }

    pub(crate) const fn name(&self) -> &'static str {
        self.key.name
    }

    pub(crate) fn applies_to(&self, kind: ListenerKind) -> bool {
        self.kinds.contains(&kind)
    }

    pub(super) fn is_http_only(&self) -> bool {
        !self.applies_to(Tcp) && !self.applies_to(Udp)
    }

    pub(crate) fn has_scope(&self, scope: Scope) -> bool {
        self.scopes.contains(&scope)
    }
}

impl Row<()> {
    /// Like `set`, which cannot infer its type if another call follows.
    const fn store(self, set: Setter<ListenerSettings>) -> Key<ListenerSettings> {
        self.set(set)
    }
}

impl Key<ListenerSettings> {
    /// Completes a row with the key's section, and the listeners and scopes that can have it.
    const fn place(
        self,
        section: Section,
        kinds: &'static [ListenerKind],
        scopes: &'static [Scope],
    ) -> ListenerKey {
        ListenerKey { section, kinds, scopes, key: self }
    }
}

impl ListenerKind {
    /// Returns whether `name` is a listener's `service` key that these listeners cannot have.
    pub fn lacks_key(self, name: &str) -> bool {
        let key = name.strip_prefix("service.").and_then(ListenerKey::find);
        key.is_some_and(|key| !key.applies_to(self))
    }
}

fn set_access(listener: &mut ListenerSettings, name: &str, text: &str) -> Result<(), String> {
    listener.access.set(name.trim_start_matches("access."), text)
}

fn parse_proxy_protocol(text: &str) -> Result<Option<ProxyProtocol>, String> {
    let known = [("off", None), ("v1", Some(ProxyProtocol::V1)), ("v2", Some(ProxyProtocol::V2))];
    parse_keyword(text, &known)
}

fn parse_forwarded_host(text: &str) -> Result<ForwardedHost, String> {
    parse_keyword(text, &[("public", ForwardedHost::Public), ("local", ForwardedHost::Local)])
}

fn parse_duration_or_off(text: &str) -> Result<Duration, String> {
    if text.eq_ignore_ascii_case("off") { Ok(Duration::ZERO) } else { parse_duration(text) }
}
