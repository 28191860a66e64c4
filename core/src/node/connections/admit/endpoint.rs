//! The single checks of a client request (`spec/access.md`). `Exchange::run_checks` has their
//! order.

use super::{Admission, ConnectMethod};
use crate::access::endpoints::forwarded::ForwardedAddresses;
use crate::access::endpoints::rule::strip_override_headers;
use crate::access::endpoints::{EffectiveRule, RuleRejection, Violation};
use crate::access::quotas::{Limit, Quota};
use crate::basics::address::is_local;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::challenges::Verdict;
use crate::protocols::head::{Fields, RequestHead};
use crate::proxy::local_response::{self, Reply};
use crate::routing::{EndpointId, endpoint_by_header, endpoint_by_host};

/// Why a client request is refused.
#[derive(Debug)]
pub(in crate::node) enum Refusal {
    /// The response has the reason's usual message.
    Plain(Reason),
    WithMessage(Reason, &'static str),
    /// The request is an agent's handshake.
    Registration(Reason),
    Quota(Limit),
    /// The request lacks the password or login of the endpoint's rule, which the log names.
    ByRule(RuleRejection),
    /// The request has no valid token. The log names the rule or the setting that requires one.
    Token(Reason),
    /// The endpoint is neither protected nor declared public.
    Undeclared,
    /// One of the lists of a rule excludes the request.
    ByList(Box<Violation>),
}

impl Refusal {
    /// The refusal of every client by a pending node.
    pub(in crate::node) const NOT_READY: Self = Self::WithMessage(
        Reason::Overloaded,
        "this node is not ready, and admits nobody until it has its access rules; retry the request",
    );
}

impl Admission {
    /// Returns the node's own response if the request is for the ACME challenge path of a name with
    /// an automatic certificate.
    pub(in crate::node) fn acme_challenge_response(
        &self,
        head: &RequestHead,
    ) -> Option<Result<Reply, Reason>> {
        let public = self.config.public_url.as_ref();
        // A service behind TLS passthrough needs a certificate of its own.
        let is_exempt = |host: &str| self.snapshot.rules.select_passthrough(public, host).is_some();
        Some(match self.snapshot.challenges.as_ref()?.decide(head, is_exempt)? {
            Verdict::Answer(text) => Ok(local_response::plain_text(200, text)),
            Verdict::Refuse => Err(Reason::NotFound),
        })
    }

    /// Returns the endpoint that a request selects by its header or else by its host.
    pub(in crate::node) fn requested_endpoint(
        &self,
        head: &RequestHead,
    ) -> Result<EndpointId, Reason> {
        let named =
            endpoint_by_header(&head.fields).filter(|_| !self.config.ignore_endpoint_header);
        named.unwrap_or_else(|| self.endpoint_by_host(head))
    }

    pub(in crate::node) fn endpoint_by_host(
        &self,
        head: &RequestHead,
    ) -> Result<EndpointId, Reason> {
        endpoint_by_host(&self.snapshot.rules.hosts, self.config.public_url.as_ref(), head)
    }

    /// Returns the rules for the HTTP requests of an endpoint, or for its TCP and UDP calls.
    #[inline]
    pub(in crate::node) fn rule(&self, id: &EndpointId, is_raw: bool) -> Option<EffectiveRule<'_>> {
        let rules = &self.snapshot.rules;
        if is_raw { rules.of_raw(id.as_str()) } else { rules.of(id) }
    }

    /// Returns whether a call needs no grant from a rule, because of the way in which it arrives.
    /// `method` is `None` for an HTTP request.
    pub(in crate::node) fn is_checked_by_way(
        &self,
        rule: Option<&EffectiveRule<'_>>,
        method: Option<ConnectMethod>,
    ) -> bool {
        self.config.checks_every_client()
            || method.is_some_and(|method| {
                method == ConnectMethod::Direct || self.config.requires_tcp_token(rule)
            })
    }

    #[inline]
    pub(in crate::node) fn proxies(&self) -> crate::node::model::config::Proxies<'_> {
        self.config.proxies(&self.snapshot.proxies)
    }

    /// Returns whether a request evidently comes from a proxy that is not trusted.
    pub(in crate::node) fn is_from_untrusted_proxy(
        &self,
        head: &RequestHead,
        peer: IpAddr,
    ) -> bool {
        has_forwarded_address(head) && !self.proxies().is_trusted_proxy(peer)
    }

    /// Returns whether a request comes from the node's machine. A local proxy must not make its
    /// clients look local, so a forwarded request never counts as local.
    pub(in crate::node) fn is_client_local(&self, head: &RequestHead) -> bool {
        self.is_peer_local && !has_forwarded_address(head)
    }

    /// Returns whether a request from `peer` to the address `local` has the grant of a trial server.
    /// A proxy on the same machine must not pass that grant on to its clients.
    #[inline]
    pub(in crate::node) fn has_trial_grant(
        &self,
        head: &RequestHead,
        peer: IpAddr,
        local: Option<SocketAddr>,
    ) -> bool {
        self.config.is_trial() && is_own_machine(peer, local) && !has_forwarded_address(head)
    }

    /// Checks that the connection is within the connection limit and its address's quota.
    pub(in crate::node) const fn check_connection_limits(&self) -> Result<(), Refusal> {
        match self.over_limit_reason {
            None => Ok(()),
            Some(Reason::QuotaExceeded) => {
                Err(Refusal::Quota(Limit::Node(Quota::ClientConnections)))
            }
            Some(reason) => Err(Refusal::Plain(reason)),
        }
    }

    /// Checks that the node can serve the endpoint to any client.
    pub(in crate::node) fn check_endpoint_available(
        &self,
        endpoint: &EndpointId,
        is_tcp: bool,
    ) -> Result<(), Refusal> {
        if self.snapshot.registry.is_pending {
            Err(Refusal::NOT_READY)
        } else if self.snapshot.registry.is_endpoint_suspended(endpoint) {
            Err(Refusal::WithMessage(Reason::Forbidden, SUSPENDED_MESSAGE))
        } else if !is_tcp && self.snapshot.rules.is_passthrough(endpoint) {
            // This precedes the rule's checks, because a client repeats the request only after 421.
            Err(Refusal::Plain(Reason::Misdirected))
        } else {
            Ok(())
        }
    }

    /// Returns the addresses for which `client` forwards a request, if it is on the node's machine
    /// or in a private network. The request came from `peer` to the address `local`.
    #[inline]
    pub(in crate::node) fn forwarded_addresses(
        &self,
        head: &RequestHead,
        client: Option<IpAddr>,
        peer: IpAddr,
        local: Option<SocketAddr>,
    ) -> ForwardedAddresses {
        let is_near = |client: &IpAddr| {
            is_local(*client) || local.is_some_and(|local| local.ip().to_canonical() == *client)
        };
        match client.filter(is_near) {
            Some(client) if self.proxies().is_trusted_proxy(peer) => {
                ForwardedAddresses::from_trusted_proxy(&head.fields, client)
            }
            Some(_) => ForwardedAddresses::from_peer(&head.fields),
            None => ForwardedAddresses::default(),
        }
    }

    /// Returns the address whose rate limit a request counts against, or `None` if there is no
    /// per-address rate limit. If a trusted proxy supplies no valid client address, the request
    /// counts against the proxy's address.
    pub(in crate::node) fn rate_limit_key(&self, fields: &Fields, peer: IpAddr) -> Option<IpAddr> {
        self.config.quotas.get(Quota::AddressRequests)?;
        Some(self.proxies().client_address(peer, fields).unwrap_or(peer))
    }
}

/// Checks the path and the method. A TCP connection has neither, and so passes no such restriction.
pub(in crate::node) fn check_path_and_method(
    rule: Option<&EffectiveRule<'_>>,
    head: &mut RequestHead,
    is_tcp: bool,
) -> Result<(), Refusal> {
    let Some(rule) = rule.filter(|rule| rule.needs_http()) else { return Ok(()) };
    if is_tcp {
        return rule.check_tcp().map_err(Refusal::ByList);
    }
    let method = Some(&head.method).filter(|_| !rule.admits_preflight(head));
    rule.check_request(head, method).map_err(Refusal::ByList)?;
    strip_override_headers(&mut head.fields);
    Ok(())
}

/// Returns whether a connection from `peer` to the address `local` comes from this machine.
pub(in crate::node) fn is_own_machine(peer: IpAddr, local: Option<SocketAddr>) -> bool {
    let peer = peer.to_canonical();
    peer.is_loopback() || local.is_some_and(|local| local.ip().to_canonical() == peer)
}

fn has_forwarded_address(head: &RequestHead) -> bool {
    let names = ["x-forwarded-for", "forwarded", "x-real-ip"];
    names.iter().any(|name| head.fields.get(name).is_some())
}

const SUSPENDED_MESSAGE: &str = "the server's operator has suspended this endpoint";
