//! Reports what happens to agents' connections to the node's [history](crate::cluster::history).

use crate::access::auth::principal::Principal;
use crate::access::auth::{EndpointPattern, Grant, Token};
use crate::access::quotas::Owner;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::history::{Agent, Cause, Input, Observation, UnattributedFailure};
use crate::cluster::management::TenantState;
use crate::interface::host::{HandshakeFailure, Port};
use crate::interface::log_event::TlsError;
use crate::node::connections::history::Refusal;
use crate::node::message::ToControlPlane;
use crate::node::worker::io::Io;
use crate::protocols::rpc::Identity;

/// What a worker needs to attribute refusals, and to limit their rate.
#[derive(Default, Debug)]
pub(super) struct Refusals {
    /// The verifier's explanation for its next result.
    pending_explanation: Option<(Token, InvalidatedToken)>,
    /// The tokens that were refused recently although their signature is valid.
    invalidated_tokens: BTreeMap<Token, InvalidatedToken>,
    attributed_limiter: ReportRate,
    unattributed_limiter: ReportRate,
}

/// The cause for which a genuine token was refused, and what the token would otherwise allow.
type InvalidatedToken = (Cause, Arc<Principal>);

impl Refusals {
    pub(super) fn set_explanation(&mut self, token: Token, cause: Cause, grant: Arc<Principal>) {
        self.pending_explanation = Some((token, (cause, grant)));
    }

    /// Handles the verifier's result for an agent's token.
    pub(super) fn on_verified(&mut self, token: &Token) {
        self.invalidated_tokens.remove(token);
        if let Some((token, lapsed)) =
            self.pending_explanation.take().filter(|(explained, _)| explained == token)
        {
            if self.invalidated_tokens.len() >= INVALIDATED_TOKENS_MAX {
                self.invalidated_tokens.pop_first();
            }
            self.invalidated_tokens.insert(token, lapsed);
        }
    }

    /// Reports a failed TLS handshake on a port that accepts agents.
    pub(super) fn report_handshake_failure(&mut self, io: &mut Io, failure: &HandshakeFailure) {
        let HandshakeFailure { port, peer, server_name, error } = failure;
        let on_proxy_port = *port == Port::Proxy && io.config.agents_on_proxy_port;
        if (on_proxy_port || *port == Port::Upstream)
            && let Some(cause) = Cause::from_handshake_error(*error)
        {
            let alert = if let TlsError::Refused(alert) = error { Some(*alert) } else { None };
            let stranger = UnattributedFailure::new(peer.ip(), cause, on_proxy_port);
            let name = server_name.as_deref().unwrap_or_default();
            self.report_unattributed(io, peer.ip(), stranger.with_tls(alert, name));
        }
    }

    /// Reports a refused registration. `holder` is the holder of its token, if that is cached.
    pub(super) fn report_refusal(
        &mut self,
        io: &mut Io,
        refusal: Refusal,
        holder: Option<Arc<Principal>>,
    ) {
        let (mut cause, holder) = self.explain(&refusal, holder);
        let grant = holder.as_ref().map(|holder| &holder.grant);
        let Refusal { endpoint, address, instance, on_proxy_port, .. } = refusal;
        let tenant = io.snapshot.registry.tenants.get(endpoint.tenant_name());
        if tenant.is_some_and(|tenant| is_deleted_tenant_agent(tenant, holder.as_deref())) {
            return;
        }
        let subject = grant.map_or("", |grant| &grant.name);
        let is_foreign = holder.as_ref().is_some_and(|holder| {
            io.config.public_url.is_some() && holder.is_foreign_subdomain(&endpoint)
                || io.snapshot.registry.denies_plain_name_access(holder, &endpoint)
        });
        if is_foreign {
            cause = Cause::Forbidden;
        }
        let patterns = grant.iter().filter(|_| !is_foreign).flat_map(|grant| &grant.endpoints);
        let is_named = patterns
            .filter(|pattern| pattern.fits(&endpoint))
            .map(EndpointPattern::is_single)
            .max();
        if is_named.is_none() && io.config.token_ports.contains(&Port::Upstream) {
            let stranger = UnattributedFailure::new(address, cause, on_proxy_port);
            return self.report_unattributed(
                io,
                address,
                stranger.with_registration(endpoint, subject),
            );
        }
        let owner = grant.and_then(|grant| grant.subject.clone());
        let owner = match owner.filter(|_| is_named == Some(false)) {
            Some(subject) => Owner::Token(subject),
            None => Owner::Endpoint(endpoint.clone()),
        };
        if self.attributed_limiter.allows(io.now(), owner) {
            let agent = Agent::new(instance, address, &Identity::default(), subject);
            let is_named = is_named == Some(true);
            send_observation(io, Observation::Refused { endpoint, agent, cause, is_named });
        }
    }

    fn report_unattributed(&mut self, io: &mut Io, address: IpAddr, stranger: UnattributedFailure) {
        if self.unattributed_limiter.allows(io.now(), Owner::from_address(address)) {
            send_observation(io, Observation::Unattributed(stranger));
        }
    }

    /// Returns the cause of a refusal, and the claims of the token if its signature is valid.
    fn explain(
        &self,
        refusal: &Refusal,
        grant: Option<Arc<Principal>>,
    ) -> (Cause, Option<Arc<Principal>>) {
        let Refusal { endpoint, token, reason, .. } = refusal;
        if let Some((cause, grant)) =
            token.as_ref().and_then(|token| self.invalidated_tokens.get(token))
        {
            return (*cause, Some(Arc::clone(grant)));
        }
        let covers = |grant: &Grant| grant.endpoints.iter().any(|pattern| pattern.fits(endpoint));
        let cause = match (*reason, &grant) {
            (Reason::Unauthenticated, None) if token.is_none() => Cause::TokenMissing,
            (Reason::Unauthenticated, None) => Cause::TokenRejected,
            (Reason::Unauthenticated, Some(_)) => Cause::TokenExpired,
            (Reason::Forbidden, Some(holder)) if covers(&holder.grant) => Cause::TokenRevoked,
            (Reason::Forbidden, _) => Cause::Forbidden,
            (Reason::QuotaExceeded, _) => Cause::QuotaExceeded,
            _ => Cause::Overloaded,
        };
        (refusal.cause.unwrap_or(cause), grant)
    }
}

/// Limits the reports per second in total, and for each address or subject.
#[derive(Default, Debug)]
struct ReportRate {
    window_end: Instant,
    total: usize,
    counts: BTreeMap<Owner, usize>,
}

impl ReportRate {
    fn allows(&mut self, now: Instant, owner: Owner) -> bool {
        if self.window_end <= now {
            *self = Self { window_end: now + Duration::from_secs(1), ..Self::default() };
        }
        if self.total >= REPORTS_MAX {
            return false;
        }
        let count = self.counts.entry(owner).or_default();
        *count += 1;
        self.total += usize::from(*count <= REPORTS_PER_OWNER);
        *count <= REPORTS_PER_OWNER
    }
}

pub(super) fn send_observation(io: &mut Io, observation: Observation) {
    io.send_to_control_plane(ToControlPlane::History(Box::new(Input::Observed(observation))));
}

/// Returns whether a refused agent belongs to a deleted tenant. Such agents may retry for ever.
fn is_deleted_tenant_agent(tenant: &TenantState, holder: Option<&Principal>) -> bool {
    // Only the current tenant's credentials verify. A deleted credential has an empty grant.
    let is_old =
        |holder: &Principal| holder.grant.issued <= tenant.deleted_at && holder.tenant().is_none();
    tenant.epoch > 0 && holder.map_or(!tenant.exists, is_old)
}

/// The maximum number of refused tokens that a worker remembers until their connections are served.
const INVALIDATED_TOKENS_MAX: usize = 1_024;
/// The maximum number of refusals or strangers that a worker reports per second.
const REPORTS_MAX: usize = 256;
/// The same limit for one address, endpoint or subject.
const REPORTS_PER_OWNER: usize = 16;
