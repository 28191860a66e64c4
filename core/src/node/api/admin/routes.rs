//! The routes of the admin API (`spec/admin.md`).

use super::scopes::allows_tenants;
use super::{Caller, Operation, Request};
use crate::access::auth::invite::contains_invite;
use crate::access::auth::jwt::contains_jwt;
use crate::access::auth::{Revocation, Revoked, TokenName};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::unix_time::UnixTime;
use crate::cluster::acme::parse_certificate_name;
use crate::node::api::admin::Edit;
use crate::node::api::audience::ExplainQuery;
use crate::node::api::management::{
    Command, Handler, Purpose, audit, backup, checks_names, credentials, domains, nodes, ports,
    recovery, restore, rules, tenants, usage,
};
use crate::node::api::problems::Problems;
use crate::node::api::query::endpoints::{EndpointQuery, EndpointsQuery};
use crate::node::api::query::history::HistoryQuery;
use crate::node::api::query::members::{GossipQuery, NodesQuery};
use crate::node::api::query::metrics::MetricsQuery;
use crate::node::api::query::revocations::{RevocationsQuery, RevokeQuery};
use crate::node::api::query::tunnels::TunnelsQuery;
use crate::node::api::query::{
    Job, PART_PREFIX, Parameters, Query, QueryError, certificates, overview, percent_decoded,
};
use crate::node::api::traffic;
use crate::node::model::status::AdminPage;
use crate::protocols::head::{Fields, RequestHead};
use crate::proxy::exposition::negotiate_format;
use crate::proxy::local_response::{self, Reply};
use crate::routing::EndpointId;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The method, path and parser of each route. GET includes HEAD, `*` matches the rest of a path, and
/// `{}` matches one segment. Tenants can use only the routes that `scopes.rs` lists.
const ROUTES: &[(&str, &str, Parser)] = &[
    ("GET", "/", |_| Ok(Route::Page(AdminPage::Home))),
    ("GET", "/page.js", |_| Ok(Route::Page(AdminPage::Script))),
    ("GET", "/page.css", |_| Ok(Route::Page(AdminPage::Style))),
    ("GET", "/openapi.json", |_| Ok(Route::Page(AdminPage::OpenApi))),
    ("GET", "/health", |_| Ok(Route::Health)),
    ("GET", "/ready", |to| Ok(readiness_route(to))),
    ("GET", "/whoami", |_| Ok(Route::WhoAmI)),
    ("GET", "/metrics", |to| Ok(query_route(MetricsQuery(negotiate_format(to.head))))),
    ("GET", "/status/nodes", |to| node_query(to, NodesQuery::parse)),
    ("GET", "/status/endpoints", |to| node_query(to, EndpointsQuery::parse)),
    ("GET", "/status/endpoints/*", |to| node_query(to, |id, _| Ok(EndpointQuery(id.parse()?)))),
    ("GET", "/status/tunnels", |to| node_query(to, TunnelsQuery::parse)),
    ("GET", "/status/gossip", |to| node_query(to, |_, _| Ok(GossipQuery))),
    ("GET", "/status/revocations", |to| node_query(to, RevocationsQuery::parse)),
    ("GET", "/status/problems", |to| Ok(cluster_query(to, Problems::parse))),
    ("GET", "/status/access", |to| Ok(cluster_query(to, ExplainQuery::parse))),
    ("GET", "/status/cluster", |to| Ok(cluster_query(to, overview::Overview::parse))),
    ("GET", "/status/certificates", |to| {
        Ok(cluster_query(to, certificates::CertificatesQuery::parse))
    }),
    ("GET", "/status/agents", |to| Ok(cluster_query(to, HistoryQuery::agents))),
    ("GET", "/status/offline", |to| Ok(cluster_query(to, HistoryQuery::offline))),
    ("GET", "/status/history", |to| Ok(cluster_query(to, HistoryQuery::unattributed))),
    ("GET", "/status/history/*", |to| Ok(cluster_query(to, HistoryQuery::endpoint))),
    ("GET", "/status/traffic", |to| Ok(cluster_query(to, traffic::SummaryQuery::parse))),
    ("GET", "/status/traffic/endpoints", |to| Ok(cluster_query(to, traffic::ListQuery::parse))),
    ("GET", "/status/traffic/endpoints/*", |to| Ok(cluster_query(to, traffic::DetailQuery::parse))),
    ("GET", "/status/clients", |to| Ok(cluster_query(to, traffic::ClientsQuery::parse))),
    ("GET", "/status/failures", |to| Ok(cluster_query(to, traffic::TracesQuery::failures))),
    ("GET", "/status/requests/*", |to| Ok(cluster_query(to, traffic::TracesQuery::with_id))),
    ("POST", "/certificates/renew", parse_renewal),
    ("POST", "/revocations", |to| parse_revocation(to, Revoked::Endpoint)),
    ("DELETE", "/revocations", |to| parse_revocation(to, Revoked::Endpoint)),
    ("POST", "/disconnect", |to| parse_revocation(to, Revoked::Tunnels)),
    ("GET", "/status/audit", |to| parse_management(to, audit::list)),
    ("GET", "/usage", |to| parse_management(to, usage::list)),
    ("GET", "/usage.csv", parse_usage_csv),
    ("GET", "/credentials", |to| parse_management(to, credentials::list)),
    ("GET", "/tenants", |to| parse_management(to, tenants::list)),
    ("GET", "/tenants/{}", |to| parse_management(to, tenants::get)),
    ("PUT", "/tenants/{}", |to| parse_management(to, tenants::put)),
    ("PATCH", "/tenants/{}", |to| parse_management(to, tenants::put)),
    ("DELETE", "/tenants/{}", |to| parse_management(to, tenants::delete)),
    ("GET", "/tenants/{}/credentials", |to| parse_management(to, credentials::list)),
    ("POST", "/tenants/{}/credentials", |to| parse_management(to, credentials::create)),
    ("GET", "/tenants/{}/credentials/{}", |to| parse_management(to, credentials::get)),
    ("PATCH", "/tenants/{}/credentials/{}", |to| parse_management(to, credentials::patch)),
    ("DELETE", "/tenants/{}/credentials/{}", |to| parse_management(to, credentials::delete)),
    ("GET", "/rules", |to| parse_management(to, rules::list)),
    ("GET", "/rules/{}", |to| parse_management(to, rules::get)),
    ("PUT", "/rules/{}", |to| parse_management(to, rules::put)),
    ("PATCH", "/rules/{}", |to| parse_management(to, rules::put)),
    ("DELETE", "/rules/{}", |to| parse_management(to, rules::delete)),
    ("GET", "/domains", |to| parse_management(to, domains::list)),
    ("GET", "/domains/{}", |to| parse_management(to, domains::get)),
    ("PUT", "/domains/{}", |to| parse_management(to, domains::put)),
    ("PATCH", "/domains/{}", |to| parse_management(to, domains::put)),
    ("DELETE", "/domains/{}", |to| parse_management(to, domains::delete)),
    ("GET", "/ports", |to| parse_management(to, ports::list)),
    ("POST", "/ports", |to| parse_management(to, ports::create)),
    ("GET", "/ports/{}", |to| parse_management(to, ports::get)),
    ("PUT", "/ports/{}", |to| parse_management(to, ports::put)),
    ("PATCH", "/ports/{}", |to| parse_management(to, ports::put)),
    ("DELETE", "/ports/{}", |to| parse_management(to, ports::delete)),
    ("DELETE", "/nodes/{}", |to| parse_management(to, nodes::forget)),
    ("DELETE", "/wait", |to| parse_command(to, nodes::stop_waiting, Purpose::StopWaiting)),
    ("POST", "/backup", |to| parse_command(to, backup::export, Purpose::Backup)),
    ("POST", "/restore", |to| parse_command(to, restore::merge, Purpose::Restore)),
    ("POST", "/tenants/{}/restore", |to| parse_management(to, recovery::recover)),
];

type Parser = fn(&RouteMatch<'_>) -> Result<Route, Reason>;

/// Parses a query from the part of the path that `*` has matched, and takes its parameters.
type QueryParser<Q> = fn(&str, &mut Parameters) -> Result<Q, QueryError>;
/// A [`QueryParser`] of any type, so that the code around it is compiled only once.
type JobParser<'a> = &'a dyn Fn(&str, &mut Parameters) -> Result<Job, QueryError>;

/// How to respond to a request. The first three variants expose no node data, and need no token.
#[derive(Debug)]
pub(in crate::node) enum Route {
    Health,
    Ready {
        /// Whether a node that is cut off from the other nodes fails the check.
        requires_peers: bool,
    },
    Page(AdminPage<'static>),
    /// Describe the caller.
    WhoAmI,
    /// Pass the request to the control plane.
    Run(Operation),
    /// Send this error, but only to an authorized caller.
    Refuse(Reply),
}

impl Route {
    /// Returns whether the request ends the wait of a starting node.
    pub(in crate::node) fn stops_waiting(&self) -> bool {
        matches!(self, Self::Run(Operation::Manage(command)) if command.purpose == Purpose::StopWaiting)
    }
}

/// The input of a route's parser.
struct RouteMatch<'a> {
    head: &'a RequestHead,
    /// The path and the query string.
    path_and_query: &'a str,
    /// The part of the path that `*` has matched.
    wildcard_suffix: &'a str,
    /// The segments that `{}` has matched.
    path_params: Vec<&'a str>,
    query: &'a str,
    unix_time: Option<UnixTime>,
    /// Whether tenants may use the route. A query then has the parameter `tenant`.
    for_tenants: bool,
}

/// Determines the route of a request. Anybody may receive the error.
pub(in crate::node) fn route(
    head: &RequestHead,
    unix_time: Option<UnixTime>,
) -> Result<Route, Reply> {
    let mut allowed = Vec::new();
    for (method, parse, target) in matching_routes(head, unix_time) {
        if has_method(head, method) {
            return parse(&target).map_err(|reason| local_response::error_response(reason, ""));
        }
        allowed.push(if method == "GET" { "GET, HEAD" } else { method });
    }
    if allowed.is_empty() {
        return Err(local_response::error_response(Reason::NotFound, ""));
    }
    let mut reply = local_response::error_response(Reason::MethodNotAllowed, "");
    reply.0.fields.set(b"allow", allowed.join(", ").as_bytes());
    Err(reply)
}

/// Returns what a GET request for `target` asks the control plane to do, if anything.
pub fn parse_operation(target: &str) -> Option<Operation> {
    let head = RequestHead::new(Method::GET, target.as_bytes(), Fields::new());
    if let Ok(Route::Run(operation)) = route(&head, None) { Some(operation) } else { None }
}

/// Returns whether tenants may use the route of a request.
pub(in crate::node) fn is_for_tenants(head: &RequestHead) -> bool {
    let found = matching_routes(head, None).find(|(method, ..)| has_method(head, method));
    found.is_some_and(|(.., target)| target.for_tenants)
}

/// Iterates over the routes for the path of a request, with their methods.
fn matching_routes(
    head: &RequestHead,
    unix_time: Option<UnixTime>,
) -> impl Iterator<Item = (&'static str, Parser, RouteMatch<'_>)> {
    let text = core::str::from_utf8(head.target()).unwrap_or_default();
    let (path, query) = text.split_once('?').unwrap_or((text, ""));
    ROUTES.iter().filter_map(move |&(method, pattern, parse)| {
        let rest = pattern.strip_suffix('*').and_then(|prefix| path.strip_prefix(prefix));
        let found = rest.map(|rest| (rest, Vec::new()));
        let (rest, path_params) = found.or_else(|| Some(("", match_segments(pattern, path)?)))?;
        let for_tenants = allows_tenants(method, pattern);
        Some((
            method,
            parse,
            RouteMatch {
                head,
                path_and_query: text,
                wildcard_suffix: rest,
                path_params,
                query,
                unix_time,
                for_tenants,
            },
        ))
    })
}

fn has_method(head: &RequestHead, method: &str) -> bool {
    head.method.as_str() == method || head.method == Method::HEAD && method == "GET"
}

/// Returns the segments of `path` in the places of `{}`, if the other segments match.
fn match_segments<'a>(pattern: &str, path: &'a str) -> Option<Vec<&'a str>> {
    let mut segments = path.split('/');
    let mut names = Vec::new();
    for expected in pattern.split('/') {
        let segment = segments.next()?;
        if expected == "{}" && !segment.is_empty() {
            names.push(segment);
        } else if expected != segment {
            return None;
        }
    }
    segments.next().is_none().then_some(names)
}

/// Parses the target of another node's GET request, which starts with `/status/`.
pub(in crate::node) fn parse_peer_request(target: &[u8]) -> Result<Request, Reply> {
    let text = core::str::from_utf8(target).unwrap_or_default();
    let part = text.strip_prefix(PART_PREFIX).map(|rest| format!("/status/{rest}"));
    let target = part.as_deref().unwrap_or(text).as_bytes();
    let reason = match route(&RequestHead::new(Method::GET, target, Fields::new()), None)? {
        Route::Run(Operation::Query(job, node)) if job.is_cluster_wide() == part.is_some() => {
            // A forwarded query must not be forwarded again.
            if part.is_some() || node.is_none() {
                return Ok(Request::new(Caller::Peer, Operation::Query(job, None)));
            }
            Reason::InvalidQuery
        }
        Route::Refuse(reply) => return Err(reply),
        Route::Health | Route::Ready { .. } | Route::Page(_) | Route::WhoAmI | Route::Run(_) => {
            Reason::NotFound
        }
    };
    Err(local_response::error_response(reason, ""))
}

fn readiness_route(target: &RouteMatch<'_>) -> Route {
    let mut parameters = target.query.split('&');
    let requires_peers =
        parameters.any(|parameter| matches!(parameter, "peers" | "peers=" | "peers=true"));
    Route::Ready { requires_peers }
}

fn query_route(query: impl Query) -> Route {
    Route::Run(Operation::Query(Job::new(query), None))
}

/// Parses a query that one node answers. The `node` parameter forwards it to another node.
fn node_query<Q: Query>(target: &RouteMatch<'_>, parse: QueryParser<Q>) -> Result<Route, Reason> {
    // No valid value needs encoding.
    if target.query.contains(['%', '+']) {
        return Err(Reason::InvalidQuery);
    }
    let parse: JobParser<'_> = &|rest, parameters| parse(rest, parameters).map(Job::new);
    Ok(parse_query(target, target.wildcard_suffix, parse)?)
}

/// Parses a query that all nodes contribute to. The `node` parameter limits it to one node.
fn cluster_query<Q>(target: &RouteMatch<'_>, parse: QueryParser<Q>) -> Route
where
    Q: Query<Part: Serialize + DeserializeOwned>,
{
    parse_cluster_query(target, &|rest, parameters| parse(rest, parameters).map(Job::cluster_wide))
}

fn parse_cluster_query(target: &RouteMatch<'_>, parse: JobParser<'_>) -> Route {
    // The target is sent on to other nodes.
    let result = if !target.path_and_query.bytes().all(|byte| byte.is_ascii_graphic()) {
        Err(QueryError::new(Reason::InvalidQuery, "the query must be percent-encoded"))
    } else if let Some(rest) = percent_decoded(target.wildcard_suffix) {
        parse_query(target, &rest, parse)
    } else {
        Err(Reason::InvalidQuery.into())
    };
    result.unwrap_or_else(|error| {
        let (status, json) = error.response();
        Route::Refuse(local_response::json(status, &json))
    })
}

fn parse_query(
    target: &RouteMatch<'_>,
    rest: &str,
    parse: JobParser<'_>,
) -> Result<Route, QueryError> {
    let mut parameters = Parameters::from_query(target.query)?;
    let job = parse(rest, &mut parameters)?;
    let node = parameters.take_node()?;
    let tenant = parameters.take_tenant(target.for_tenants)?;
    parameters.reject_unknown()?;
    Ok(Route::Run(Operation::Query(job.with_target(target.path_and_query, tenant), node)))
}

fn parse_management(target: &RouteMatch<'_>, handler: Handler) -> Result<Route, Reason> {
    parse_command(target, handler, Purpose::Objects)
}

fn parse_command(
    target: &RouteMatch<'_>,
    handler: Handler,
    purpose: Purpose,
) -> Result<Route, Reason> {
    let names: Option<_> = target.path_params.iter().map(|name| percent_decoded(name)).collect();
    let names = names.ok_or(Reason::NotFound)?;
    let command = Command::new(handler, purpose, target.head, names, target.query);
    Ok(Route::Run(Operation::Manage(Box::new(command))))
}

/// Generated clients parse only one media type for each operation, so CSV also has its own path.
fn parse_usage_csv(target: &RouteMatch<'_>) -> Result<Route, Reason> {
    let mut head = target.head.clone();
    head.fields.set(b"accept", b"text/csv");
    parse_management(&RouteMatch { head: &head, path_params: Vec::new(), ..*target }, usage::list)
}

fn parse_renewal(target: &RouteMatch<'_>) -> Result<Route, Reason> {
    let mut parameters = Parameters::from_query(target.query)?;
    let name = parameters.take_with("name", |name| parse_certificate_name(name).ok())?;
    parameters.reject_unknown()?;
    Ok(Route::Run(Operation::RenewCertificate(name.ok_or(Reason::InvalidQuery)?)))
}

/// Parses a request to add or remove a revocation. `endpoint` is the meaning of that parameter.
fn parse_revocation(target: &RouteMatch<'_>, endpoint: Revoked) -> Result<Route, Reason> {
    let removes = target.head.method == Method::DELETE;
    let disconnects = endpoint == Revoked::Tunnels;
    let mut names = Vec::new();
    let mut issuer = None;
    let mut is_confirmed = false;
    let mut lasts =
        if disconnects { DISCONNECT_RETENTION_SECONDS } else { REVOCATION_RETENTION_SECONDS };
    for (key, value) in Parameters::from_query(target.query)?.into_pairs() {
        match key.as_str() {
            _ if contains_jwt(&value) || contains_invite(&value) => {
                let reply = local_response::error_with_message(
                    Reason::InvalidQuery,
                    &TOKEN_AS_NAME_MESSAGE,
                    "",
                );
                return Ok(Route::Refuse(reply));
            }
            _ if value.is_empty() => return Err(Reason::InvalidQuery),
            "endpoint" => names.push((endpoint, value.parse::<EndpointId>()?.to_string())),
            _ if disconnects => return Err(Reason::InvalidQuery),
            "token" => names.push((Revoked::Token, value)),
            // The hash that ends a truncated name depends on the letter case.
            "subject" if value.contains('@') && TokenName::new(&value).is_truncated() => {
                names.push((Revoked::Subject, value.to_ascii_lowercase()));
            }
            "subject" => names.push((Revoked::Subject, value)),
            "issuer" => issuer = Some(value),
            "confirm" if !removes => is_confirmed = value.parse().or(Err(Reason::InvalidQuery))?,
            "lasts" if !removes => lasts = value.parse().unwrap_or(0),
            _ => return Err(Reason::InvalidQuery),
        }
    }
    let (&[(of, ref name)], 1..) = (&names[..], lasts) else { return Err(Reason::InvalidQuery) };
    let name = match issuer.as_deref() {
        Some(_) if !of.supports_issuer() => return Err(Reason::InvalidQuery),
        Some("*") | None => TokenName::new(name),
        Some(issuer) => TokenName::new(name).with_issuer(&TokenName::new(issuer)),
    };
    if removes {
        return Ok(Route::Run(Operation::EditRevocations(Edit::Remove(of, name))));
    }
    let Some(unix_time) = target.unix_time else {
        return Ok(Route::Refuse(local_response::error_response(Reason::Internal, "")));
    };
    let at = u32::try_from(unix_time.as_unix()).unwrap_or(u32::MAX);
    // The workers first report the tunnels that the revocation affects.
    Ok(query_route(RevokeQuery {
        revocation: Revocation::with_duration(of, name, at, lasts),
        needs_issuers: of.supports_issuer() && issuer.is_none(),
        checks_name: checks_names(target.head) && !is_confirmed,
    }))
}

/// The default retention of a revocation, in seconds. It is ten years, because the lifetime of the
/// revoked tokens is unknown.
const REVOCATION_RETENTION_SECONDS: u32 = 10 * 366 * 24 * 60 * 60;
/// The retention of a disconnect request, in seconds: long enough for gossip to reach all nodes.
const DISCONNECT_RETENTION_SECONDS: u32 = 60;
/// The error message for a token in place of a name. It must not repeat the token.
const TOKEN_AS_NAME_MESSAGE: &str = "nothing was changed, because a parameter contains a token or \
    an invite instead of a name: pass the ID that pico token show prints, or use pico revoke \
    token";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::model::status::{Format, PREFIX, Paging};

    /// The comparable form of a route.
    #[derive(PartialEq, Debug)]
    enum Parsed {
        Health,
        Ready,
        ReadyWithPeers,
        Home,
        Metrics(Format),
        /// The debug form of a query to one node, and that node.
        Status(String, Option<String>),
        /// A revocation, and whether it is refused if it affects several issuers.
        Revoke(Revocation, bool),
        Unrevoke(Revoked, TokenName),
        TokenAsName,
    }

    fn asked(method: Method, target: &str, accept: &str) -> Result<Parsed, Reason> {
        let mut fields = Fields::new();
        fields.push(b"accept", accept.as_bytes());
        let head = RequestHead::new(method, target.as_bytes(), fields);
        let route = route(&head, Some(UnixTime::from_unix(0))).map_err(|reply| {
            let is_sent =
                |reason: &Reason| local_response::error_response(*reason, "").1 == reply.1;
            Reason::ALL.into_iter().find(is_sent).expect("a standard error")
        });
        Ok(match route? {
            Route::Health => Parsed::Health,
            Route::Ready { requires_peers: false } => Parsed::Ready,
            Route::Ready { requires_peers: true } => Parsed::ReadyWithPeers,
            Route::Page(AdminPage::Home) => Parsed::Home,
            Route::Run(Operation::Query(job, node)) => {
                if let Some(query) = job.query::<RevokeQuery>() {
                    Parsed::Revoke(query.revocation.clone(), query.needs_issuers)
                } else if let Some(MetricsQuery(format)) = job.query() {
                    Parsed::Metrics(*format)
                } else {
                    Parsed::Status(format!("{:?}", job.with_target("", None)), node)
                }
            }
            Route::Run(Operation::EditRevocations(Edit::Remove(of, name))) => {
                Parsed::Unrevoke(of, name)
            }
            Route::Refuse((_, body))
                if String::from_utf8_lossy(&body).contains(TOKEN_AS_NAME_MESSAGE) =>
            {
                Parsed::TokenAsName
            }
            other @ (Route::Page(_) | Route::WhoAmI | Route::Run(_) | Route::Refuse(_)) => {
                panic!("{other:?}")
            }
        })
    }

    fn status(query: impl Query, node: Option<&str>) -> Parsed {
        Parsed::Status(format!("{:?}", Job::new(query)), node.map(Into::into))
    }

    #[test]
    fn admin_paths_and_query_parameters_are_parsed_strictly() {
        let paging = |after: Option<&str>, limit| Paging { after: after.map(Into::into), limit };
        let cases = [
            ("/status/nodes", Ok(status(NodesQuery(paging(None, 100)), None))),
            ("/status/nodes?node=n-1", Ok(status(NodesQuery(paging(None, 100)), Some("n-1")))),
            (
                "/status/endpoints?limit=1000&after=a.b~c",
                Ok(status(EndpointsQuery(paging(Some("a.b~c"), 1_000)), None)),
            ),
            (
                "/status/tunnels?after=a:0:1&",
                Ok(status(TunnelsQuery(paging(Some("a:0:1"), 100)), None)),
            ),
            (
                "/status/endpoints/A?node=x",
                Ok(status(EndpointQuery("a".parse().expect("valid endpoint ID")), Some("x"))),
            ),
            ("/status/endpoints/", Err(Reason::InvalidEndpoint)),
            ("/status/endpoints/a/b", Err(Reason::InvalidEndpoint)),
            ("/status/gossip", Ok(status(GossipQuery, None))),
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
            ("/status/revocations", Ok(status(RevocationsQuery(paging(None, 100)), None))),
            ("/", Ok(Parsed::Home)),
            ("/ready?x", Ok(Parsed::Ready)),
            ("/ready?peers", Ok(Parsed::ReadyWithPeers)),
            ("/ready?x&peers=true", Ok(Parsed::ReadyWithPeers)),
            ("/ready?peers=false", Ok(Parsed::Ready)),
        ];
        for (target, expected) in cases {
            assert_eq!(asked(Method::GET, target, "*/*"), expected, "{target}");
        }
        assert_eq!(asked(Method::HEAD, "/health", ""), Ok(Parsed::Health));
        assert_eq!(asked(Method::POST, "/metrics", ""), Err(Reason::MethodNotAllowed));
        assert_eq!(asked(Method::POST, "/nothing", ""), Err(Reason::NotFound));
    }

    #[test]
    fn revocation_request_must_name_exactly_one_target() {
        let revoke = |of, name, lasts, issuer_omitted| {
            Ok(Parsed::Revoke(Revocation::with_duration(of, name, 0, lasts), issuer_omitted))
        };
        let ended = |of, name, lasts| revoke(of, TokenName::new(name), lasts, of.supports_issuer());
        let name = TokenName::new("a");
        let scoped = name.with_issuer(&TokenName::new("b"));
        let removal = asked(Method::DELETE, "/revocations?token=a&issuer=b", "");
        assert_eq!(removal, Ok(Parsed::Unrevoke(Revoked::Token, scoped.clone())));
        for (target, expected) in [
            (
                "/revocations?issuer=b&token=a",
                revoke(Revoked::Token, scoped, REVOCATION_RETENTION_SECONDS, false),
            ),
            (
                "/revocations?token=a&issuer=*",
                revoke(Revoked::Token, name, REVOCATION_RETENTION_SECONDS, false),
            ),
            ("/revocations?endpoint=a&issuer=b", Err(Reason::InvalidQuery)),
            ("/revocations?token=eyJhbGciOiJIUzI1NiJ9.e30.c2ln", Ok(Parsed::TokenAsName)),
            ("/revocations?subject=Bearer+eyJhbGciOiJIUzI1NiJ9.e3", Ok(Parsed::TokenAsName)),
            (
                "/revocations?subject=a%3Ab",
                ended(Revoked::Subject, "a:b", REVOCATION_RETENTION_SECONDS),
            ),
            ("/revocations?token=X&lasts=60", ended(Revoked::Token, "X", 60)),
            (
                "/revocations?endpoint=Shop",
                ended(Revoked::Endpoint, "shop", REVOCATION_RETENTION_SECONDS),
            ),
            (
                "/disconnect?endpoint=shop",
                ended(Revoked::Tunnels, "shop", DISCONNECT_RETENTION_SECONDS),
            ),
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
                Ok(Parsed::Metrics(format)),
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
            let request = parse_peer_request(path.as_bytes()).expect("valid status query");
            assert_eq!(
                request.job().map(Job::peer_request_target),
                Some(format!("{PREFIX}{path}"))
            );
        }
    }

    #[test]
    fn forwarded_query_lacks_the_node_parameter() {
        for (target, forwarded) in [
            ("/status/gossip?node=b", "/status/gossip"),
            ("/status/tunnels?limit=2&node=b&&tenant=a", "/status/tunnels?limit=2&tenant=a"),
        ] {
            let Some(Operation::Query(job, _)) = parse_operation(target) else {
                panic!("{target}")
            };
            assert_eq!(job.peer_request_target(), format!("{PREFIX}{forwarded}"));
        }
    }
}
