//! Request routing for the admin port.

use super::{Format, Paging, Query};
use crate::auth::jwt::contains_jwt;
use crate::auth::{Revocation, Revoked, RevokedName};
use crate::gossip::NodeId;
use crate::head::{RequestHead, elements};
use crate::id::WorkerId;
use crate::reason::Reason;
use crate::routing::EndpointId;
use crate::server::cluster_query;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use http::Method;

/// The resource or operation that a request to the admin port addresses.
#[derive(PartialEq, Eq, Debug)]
pub(in crate::server) enum Route {
    /// The liveness check.
    Health,
    /// The readiness check.
    Ready,
    /// The HTML status page.
    Home,
    /// The status page's JavaScript.
    Script,
    /// The status page's style sheet.
    Style,
    /// The `OpenAPI` description of the status API.
    Description,
    /// The metrics, in the given format.
    Metrics(Format),
    /// A status query, and the name of the node to query if one was given.
    Status(Query, Option<String>),
    /// A cluster-wide query, with its request target.
    ClusterQuery(String),
    /// A request to revoke tokens or close tunnels.
    Revoke(Revoke),
    /// A request to remove the revocations of this kind and name.
    Unrevoke(Revoked, RevokedName),
    /// A request to change revocations that contains a token in place of a name.
    TokenAsName,
}

/// A request to revoke tokens or close tunnels.
#[derive(PartialEq, Eq, Debug)]
pub(in crate::server) struct Revoke {
    pub(in crate::server) of: Revoked,
    pub(in crate::server) name: RevokedName,
    /// The number of seconds to retain the revocation.
    pub(in crate::server) lasts: u32,
    /// Whether the request could choose one issuer or all issuers, but does not.
    pub(in crate::server) issuer_omitted: bool,
}

/// Determines the route of a request to the admin port.
pub(in crate::server) fn route(head: &RequestHead) -> Result<Route, Reason> {
    let target = core::str::from_utf8(head.target()).map_err(|_| Reason::NotFound)?;
    let path = target.split('?').next().unwrap_or_default();
    let found = match path {
        "/" => Route::Home,
        "/page.js" => Route::Script,
        "/page.css" => Route::Style,
        "/openapi.json" => Route::Description,
        "/health" => Route::Health,
        "/ready" => Route::Ready,
        "/metrics" => Route::Metrics(format(head)),
        REVOCATIONS if head.method == Method::DELETE => return revoke(target, true),
        REVOCATIONS | DISCONNECT if head.method != Method::POST => {
            return Err(Reason::MethodNotAllowed);
        }
        REVOCATIONS | DISCONNECT => return revoke(target, false),
        _ if cluster_query::is_known(path) => Route::ClusterQuery(target.into()),
        _ => {
            let (query, node) = inquiry(target)?;
            Route::Status(query, node)
        }
    };
    let read = head.method == Method::GET || head.method == Method::HEAD;
    if read { Ok(found) } else { Err(Reason::MethodNotAllowed) }
}

/// Returns the value of the `Allow` header for the request's path.
pub(in crate::server) fn methods(head: &RequestHead) -> &'static [u8] {
    let path = head.target().split(|byte| *byte == b'?').next().unwrap_or_default();
    match core::str::from_utf8(path) {
        Ok(REVOCATIONS) => b"POST, DELETE",
        Ok(DISCONNECT) => b"POST",
        Ok(_) | Err(_) => b"GET, HEAD",
    }
}

/// Parses the target of a request to revoke or disconnect, or to `remove` revocations.
fn revoke(target: &str, remove: bool) -> Result<Route, Reason> {
    let (path, text) = target.split_once('?').unwrap_or((target, ""));
    let (mut found, mut lasts, mut issuer) = (None, None, None);
    for pair in text.split('&').filter(|pair| !pair.is_empty()) {
        let (key, value) = pair.split_once('=').ok_or(Reason::InvalidQuery)?;
        let value = percent_decoded(value).filter(|value| !value.is_empty());
        let value = value.ok_or(Reason::InvalidQuery)?;
        if contains_jwt(&value) {
            return Ok(Route::TokenAsName);
        }
        let endpoint = || value.parse::<EndpointId>().map(|id| id.to_string());
        let repeated = match (path, key) {
            (REVOCATIONS, "token") => found.replace((Revoked::Token, value)).is_some(),
            (REVOCATIONS, "subject") => found.replace((Revoked::Subject, value)).is_some(),
            (REVOCATIONS, "endpoint") => found.replace((Revoked::Endpoint, endpoint()?)).is_some(),
            (DISCONNECT, "endpoint") => found.replace((Revoked::Tunnels, endpoint()?)).is_some(),
            (REVOCATIONS, "issuer") => issuer.replace(value).is_some(),
            (REVOCATIONS, "lasts") if !remove => {
                let seconds = value.parse().ok().filter(|seconds| *seconds > 0);
                lasts.replace(seconds.ok_or(Reason::InvalidQuery)?).is_some()
            }
            _ => return Err(Reason::InvalidQuery),
        };
        if repeated {
            return Err(Reason::InvalidQuery);
        }
    }
    let (of, name) = found.ok_or(Reason::InvalidQuery)?;
    let name = RevokedName::new(&name);
    let name = match issuer.as_deref() {
        Some(_) if !of.has_issuer() => return Err(Reason::InvalidQuery),
        Some("*") | None => name,
        Some(issuer) => name.with_issuer(&RevokedName::new(issuer)),
    };
    if remove {
        return Ok(Route::Unrevoke(of, name));
    }
    let lasts = lasts.unwrap_or(if of == Revoked::Tunnels { DISCONNECTED } else { REVOKED });
    let issuer_omitted = of.has_issuer() && issuer.is_none();
    Ok(Route::Revoke(Revoke { of, name, lasts, issuer_omitted }))
}

/// Percent-decodes the value of a query parameter (RFC 3986, section 2.1).
pub(in crate::server) fn percent_decoded(value: &str) -> Option<String> {
    let mut parts = value.split('%');
    let mut bytes: Vec<u8> = parts.next()?.into();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        let is_byte = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        bytes.push(u8::from_str_radix(digits, 16).ok().filter(|_| is_byte)?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}

/// Parses a status API target into the query and the optional name of the node to query.
pub(in crate::server) fn inquiry(target: &str) -> Result<(Query, Option<String>), Reason> {
    let (path, text) = target.split_once('?').unwrap_or((target, ""));
    let name = path.strip_prefix("/status/").ok_or(Reason::NotFound)?;
    let listed = matches!(name, "nodes" | "endpoints" | "tunnels" | "revocations");
    let known = listed || name == "gossip" || name.starts_with("endpoints/");
    if !known {
        return Err(Reason::NotFound);
    }
    let Parameters { paging, node } = Parameters::read(text, listed)?;
    let fits = paging.after.as_deref().is_none_or(|after| match name {
        "nodes" => NodeId::parse(after.as_bytes()).is_ok(),
        "revocations" if Revocation::from_key(after.as_bytes()).is_some() => true,
        "endpoints" | "revocations" => EndpointId::parse(after.as_bytes()).is_ok(),
        _ => tunnel_key(after).is_some(),
    });
    if !fits {
        return Err(Reason::InvalidQuery);
    }
    let query = match name {
        "nodes" => Query::Nodes(paging),
        "endpoints" => Query::Endpoints(paging),
        "tunnels" => Query::Tunnels(paging),
        "gossip" => Query::Gossip,
        "revocations" => Query::Revocations(paging),
        _ => {
            let id = name.strip_prefix("endpoints/").unwrap_or_default();
            Query::Endpoint(EndpointId::parse(id.as_bytes())?)
        }
    };
    Ok((query, node))
}

#[derive(Default)]
struct Parameters {
    paging: Paging,
    node: Option<String>,
}

impl Parameters {
    fn read(text: &str, listed: bool) -> Result<Self, Reason> {
        let mut found = Self::default();
        let mut limited = false;
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').ok_or(Reason::InvalidQuery)?;
            let before = match name {
                "node" => {
                    NodeId::parse(value.as_bytes()).map_err(|_| Reason::InvalidQuery)?;
                    found.node.replace(value.into()).is_some()
                }
                "after" if listed => found.paging.after.replace(value.into()).is_some(),
                "limit" if listed => {
                    found.paging.limit = limit(value)?;
                    core::mem::replace(&mut limited, true)
                }
                _ => return Err(Reason::InvalidQuery),
            };
            if before {
                return Err(Reason::InvalidQuery);
            }
        }
        Ok(found)
    }
}

fn limit(value: &str) -> Result<usize, Reason> {
    let digits = value.bytes().all(|b| b.is_ascii_digit());
    let number = value.parse::<usize>().ok().filter(|_| digits).ok_or(Reason::InvalidQuery)?;
    let fits = (1..=Paging::MOST).contains(&number);
    if fits { Ok(number) } else { Err(Reason::InvalidQuery) }
}

/// Parses the `after` cursor of the tunnel list: endpoint, worker and connection number.
pub(in crate::server) fn tunnel_key(after: &str) -> Option<(EndpointId, WorkerId, u64)> {
    let (endpoint, rest) = after.split_once(':')?;
    let (worker, number) = rest.split_once(':')?;
    let endpoint = EndpointId::parse(endpoint.as_bytes()).ok()?;
    Some((endpoint, WorkerId(worker.parse().ok()?), number.parse().ok()?))
}

/// Returns the request target with which a node forwards `query` to another node.
pub(in crate::server) fn target(query: &Query) -> String {
    let listed = |name: &str, Paging { after, limit }: &Paging| {
        let after = after.as_ref().map(|after| format!("&after={after}")).unwrap_or_default();
        format!("{PREFIX}/status/{name}?limit={limit}{after}")
    };
    match query {
        // These queries are never forwarded: each node is scraped directly, and revocations spread
        // by gossip.
        Query::Metrics | Query::Revoke(_) => format!("{PREFIX}/metrics"),
        Query::Nodes(paging) => listed("nodes", paging),
        Query::Endpoints(paging) => listed("endpoints", paging),
        Query::Tunnels(paging) => listed("tunnels", paging),
        Query::Revocations(paging) => listed("revocations", paging),
        Query::Endpoint(endpoint) => format!("{PREFIX}/status/endpoints/{endpoint}"),
        Query::Gossip => format!("{PREFIX}/status/gossip"),
    }
}

/// Negotiates the metrics format from the `Accept` header (RFC 9110, section 12.5.1). The format is
/// Prometheus text unless the client explicitly accepts `OpenMetrics`.
pub(crate) fn format(head: &RequestHead) -> Format {
    let (mut open, mut text) = (0, 0);
    for element in head.fields.all("accept").flat_map(elements) {
        let element = core::str::from_utf8(element).unwrap_or_default();
        let mut parts = element.split(';').map(str::trim);
        let kind = parts.next().unwrap_or_default().to_ascii_lowercase();
        let mut weight = 1_000;
        let mut ours = true;
        for (name, value) in parts.filter_map(|part| part.split_once('=')) {
            match name.trim() {
                "q" | "Q" => weight = thousandths(value.trim()),
                "version" => ours = value.trim().trim_matches('"') == "1.0.0",
                _ => {}
            }
        }
        match kind.as_str() {
            "application/openmetrics-text" if ours => open = weight.max(open),
            "text/plain" | "text/*" => text = weight.max(text),
            _ => {}
        }
    }
    if open > 0 && open >= text { Format::OpenMetrics } else { Format::Prometheus }
}

/// Parses a quality value (RFC 9110, section 12.4.2) into thousandths. An invalid value counts as
/// 0.
fn thousandths(text: &str) -> u32 {
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    let digits = part.bytes().all(|b| b.is_ascii_digit()) && part.len() <= 3;
    let part = (0..3).fold(0, |sum, at| {
        let digit = part.as_bytes().get(at).map_or(0, |b| u32::from(b.wrapping_sub(b'0')));
        sum * 10 + if digits { digit } else { 0 }
    });
    match whole {
        "0" if digits => part,
        "1" => 1_000,
        _ => 0,
    }
}

/// The path for revoking tokens.
const REVOCATIONS: &str = "/revocations";
/// The path for closing an endpoint's tunnels.
const DISCONNECT: &str = "/disconnect";
/// The default retention of a revocation, in seconds. It is ten years, because the lifetime of the
/// revoked tokens is unknown.
const REVOKED: u32 = 10 * 366 * 24 * 60 * 60;
/// The retention of a disconnect request, in seconds: long enough for gossip to reach all nodes.
const DISCONNECTED: u32 = 60;

/// The path prefix of the status API on the gossip port, where nodes query each other.
pub(in crate::server) const PREFIX: &str = "/pico/v1";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::head::Fields;

    fn asked(method: Method, target: &str, accept: &str) -> Result<Route, Reason> {
        let mut fields = Fields::new();
        fields.push(b"accept", accept.as_bytes());
        route(&RequestHead::new(method, target.as_bytes(), fields))
    }

    #[test]
    fn admin_paths_and_query_parameters_are_parsed_strictly() {
        let paging = |after: Option<&str>, limit| Paging { after: after.map(Into::into), limit };
        let status = |query, node: Option<&str>| Ok(Route::Status(query, node.map(Into::into)));
        let cases = [
            ("/status/nodes", status(Query::Nodes(Paging::default()), None)),
            ("/status/nodes?node=n-1", status(Query::Nodes(Paging::default()), Some("n-1"))),
            (
                "/status/endpoints?limit=1000&after=a.b~c",
                status(Query::Endpoints(paging(Some("a.b~c"), 1_000)), None),
            ),
            (
                "/status/tunnels?after=a:0:1&",
                status(Query::Tunnels(paging(Some("a:0:1"), 100)), None),
            ),
            (
                "/status/endpoints/A?node=x",
                status(Query::Endpoint("a".parse().expect("valid endpoint ID")), Some("x")),
            ),
            ("/status/endpoints/", Err(Reason::InvalidEndpoint)),
            ("/status/endpoints/a/b", Err(Reason::InvalidEndpoint)),
            ("/status/gossip", status(Query::Gossip, None)),
            ("/status/gossip?limit=1", Err(Reason::InvalidQuery)),
            ("/status/nodes?limit=0", Err(Reason::InvalidQuery)),
            ("/status/nodes?limit=1001", Err(Reason::InvalidQuery)),
            ("/status/nodes?limit=+1", Err(Reason::InvalidQuery)),
            ("/status/nodes?limit=1&limit=1", Err(Reason::InvalidQuery)),
            ("/status/nodes?node=a&node=a", Err(Reason::InvalidQuery)),
            ("/status/nodes?node=", Err(Reason::InvalidQuery)),
            ("/status/nodes?after=%41", Err(Reason::InvalidQuery)),
            ("/status/tunnels?after=a", Err(Reason::InvalidQuery)),
            ("/status/tunnels?after=a:65536:1", Err(Reason::InvalidQuery)),
            ("/status/nodes?other=1", Err(Reason::InvalidQuery)),
            ("/status/nodes?limit", Err(Reason::InvalidQuery)),
            ("/status", Err(Reason::NotFound)),
            ("/status/", Err(Reason::NotFound)),
            ("/status/nodes/", Err(Reason::NotFound)),
            ("/statusnodes", Err(Reason::NotFound)),
            ("/status/revocations", status(Query::Revocations(Paging::default()), None)),
            ("/", Ok(Route::Home)),
            ("/ready?x", Ok(Route::Ready)),
        ];
        for (target, expected) in cases {
            assert_eq!(asked(Method::GET, target, "*/*"), expected, "{target}");
        }
        assert_eq!(asked(Method::HEAD, "/health", ""), Ok(Route::Health));
        assert_eq!(asked(Method::POST, "/metrics", ""), Err(Reason::MethodNotAllowed));
        assert_eq!(asked(Method::POST, "/nothing", ""), Err(Reason::NotFound));
    }

    #[test]
    fn revocation_request_must_name_exactly_one_target() {
        let revoke = |of, name, lasts, issuer_omitted| {
            Ok(Route::Revoke(Revoke { of, name, lasts, issuer_omitted }))
        };
        let ended = |of, name, lasts| revoke(of, RevokedName::new(name), lasts, of.has_issuer());
        let name = RevokedName::new("a");
        let scoped = name.with_issuer(&RevokedName::new("b"));
        let removal = asked(Method::DELETE, "/revocations?token=a&issuer=b", "");
        assert_eq!(removal, Ok(Route::Unrevoke(Revoked::Token, scoped.clone())));
        for (target, expected) in [
            ("/revocations?issuer=b&token=a", revoke(Revoked::Token, scoped, REVOKED, false)),
            ("/revocations?token=a&issuer=*", revoke(Revoked::Token, name, REVOKED, false)),
            ("/revocations?endpoint=a&issuer=b", Err(Reason::InvalidQuery)),
            ("/revocations?token=eyJhbGciOiJIUzI1NiJ9.e30.c2ln", Ok(Route::TokenAsName)),
            ("/revocations?subject=Bearer+eyJhbGciOiJIUzI1NiJ9.e3", Ok(Route::TokenAsName)),
            ("/revocations?subject=a%3Ab", ended(Revoked::Subject, "a:b", REVOKED)),
            ("/revocations?token=X&lasts=60", ended(Revoked::Token, "X", 60)),
            ("/revocations?endpoint=Shop", ended(Revoked::Endpoint, "shop", REVOKED)),
            ("/disconnect?endpoint=shop", ended(Revoked::Tunnels, "shop", DISCONNECTED)),
            ("/revocations", Err(Reason::InvalidQuery)),
            ("/revocations?subject=", Err(Reason::InvalidQuery)),
            ("/revocations?subject=a&token=b", Err(Reason::InvalidQuery)),
            ("/revocations?subject=%4", Err(Reason::InvalidQuery)),
            ("/revocations?subject=%+4", Err(Reason::InvalidQuery)),
            ("/revocations?subject=%ff", Err(Reason::InvalidQuery)),
            ("/revocations?subject=a&lasts=0", Err(Reason::InvalidQuery)),
            ("/revocations?endpoint=a/b", Err(Reason::InvalidEndpoint)),
            ("/disconnect?subject=a", Err(Reason::InvalidQuery)),
        ] {
            assert_eq!(asked(Method::POST, target, ""), expected, "{target}");
            assert_eq!(asked(Method::GET, target, ""), Err(Reason::MethodNotAllowed), "{target}");
        }
    }

    #[test]
    fn metrics_format_is_negotiated_from_the_accept_header() {
        let prometheus = "application/openmetrics-text;version=1.0.0;q=0.5,\
            application/openmetrics-text;version=0.0.1;q=0.4,text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
        let cases = [
            ("", Format::Prometheus),
            ("*/*", Format::Prometheus),
            ("text/plain", Format::Prometheus),
            (prometheus, Format::OpenMetrics),
            ("application/openmetrics-text", Format::OpenMetrics),
            ("Application/OpenMetrics-Text; version=\"1.0.0\"", Format::OpenMetrics),
            ("application/openmetrics-text; version=0.0.1", Format::Prometheus),
            ("application/openmetrics-text;q=0", Format::Prometheus),
            ("application/openmetrics-text;q=0.2, text/plain;q=0.25", Format::Prometheus),
            ("application/openmetrics-text;q=x", Format::Prometheus),
        ];
        for (accept, format) in cases {
            assert_eq!(
                asked(Method::GET, "/metrics", accept),
                Ok(Route::Metrics(format)),
                "{accept}"
            );
        }
    }

    #[test]
    fn status_query_round_trips_when_forwarded_to_another_node() {
        for path in
            ["nodes?limit=7&after=n", "tunnels?limit=1&after=a:1:2", "endpoints/a", "gossip"]
        {
            let path = format!("/status/{path}");
            let (query, node) = inquiry(&path).expect("valid status query");
            assert_eq!((target(&query), node), (format!("{PREFIX}{path}"), None));
        }
    }
}
