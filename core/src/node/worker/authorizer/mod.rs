//! The part of a worker that checks tokens, passwords and sessions, and that ends the access of
//! connections when those stop being valid.

mod future_dated;
mod holders;
mod logins;
mod revocations;
mod tenants;
mod tokens;

use super::backlog::{Backlog, Task};
use super::connections::{Connections, Kind};
use super::io::Io;
use super::reporter::Reporter;
use crate::access::auth::index::Index;
use crate::access::auth::principal::{Principal, TokenError};
use crate::access::auth::{Token, TokenName};
use crate::access::endpoints::passwords::{
    CheckStatus, PasswordCheck, PasswordChecker, PasswordResult,
};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::cluster::management::grants;
use crate::interface::host::Port;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::connections::check::Decision;
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::message::{DriverRequest, ToVerifier};
use crate::node::model::access::Access;
use future_dated::FutureDatedTokens;
use holders::TokenHolders;
use logins::Logins;
pub(super) use tokens::VerificationShare;
use tokens::{Lookup, TokenCache};

/// Owns a worker's tokens, passwords, sessions and revocations.
#[derive(Debug)]
pub(super) struct Authorizer {
    tokens: TokenCache,
    passwords: PasswordChecker<Request>,
    logins: Logins,
    /// The revocations that the verifier cannot apply: those of endpoints, and of sessions.
    revocations: Index,
    future_dated_tokens: FutureDatedTokens,
    token_holders: TokenHolders,
    /// The IDs of the credentials that were reported as used since the last survey.
    reported_credentials: BTreeSet<TokenName>,
    /// Whether a credential with plain names has been presented.
    has_plain_names: bool,
}

/// A suspended request: its connection and its serial number.
type Request = (ConnId, u64);

/// The parts of the worker that the [`Authorizer`] reads, or through which it acts.
pub(super) struct Context<'a> {
    pub(super) io: &'a mut Io,
    pub(super) conns: &'a mut Connections,
    pub(super) reporter: &'a mut Reporter,
    pub(super) backlog: &'a mut Backlog,
    pub(super) is_ready: bool,
}

impl Context<'_> {
    fn unix_time(&self) -> u64 {
        self.io.unix_time.map_or(0, UnixTime::as_unix)
    }

    fn report_limit(&mut self, limit: ResourceLimit) {
        self.reporter.report_limit(self.io, limit, None);
    }

    fn deliver_decision(&mut self, conn: ConnId, decision: &Decision) {
        self.conns.deliver_decision(self.io, conn, decision);
    }
}

impl Authorizer {
    pub(super) fn new(seed: &Seed) -> Self {
        Self {
            tokens: TokenCache::default(),
            passwords: PasswordChecker::new(),
            logins: Logins::new(seed),
            revocations: Index::default(),
            future_dated_tokens: FutureDatedTokens::default(),
            token_holders: TokenHolders::default(),
            reported_credentials: BTreeSet::new(),
            has_plain_names: false,
        }
    }

    /// Forgets a connection that has closed.
    pub(super) fn remove_connection(&mut self, conn: ConnId) {
        self.token_holders.remove(conn);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let next = super::earlier(self.passwords.deadline(), self.logins.deadline());
        super::earlier(next, self.tokens.deadline())
    }

    /// Refuses the requests whose token check, password check or login has timed out.
    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        for (conn, serial) in self.passwords.expire(cx.io.now()) {
            cx.report_limit(ResourceLimit::PasswordQueue);
            cx.deliver_decision(conn, &Decision::Password(serial, Err(Reason::Overloaded)));
        }
        for (conn, presented) in self.tokens.expire(cx.io.now()) {
            cx.report_limit(ResourceLimit::TokenQueue);
            self.deliver_access(cx, conn, presented, Err(Reason::Overloaded.into()));
        }
        self.expire_logins(cx);
    }

    /// Compares a password with its hash, on another thread unless the result is known.
    pub(super) fn check_password(
        &mut self,
        cx: &mut Context<'_>,
        request: Request,
        mut check: Box<PasswordCheck>,
    ) {
        check.tenant = cx.io.snapshot.registry.tenant_of(&check.rule);
        match self.passwords.check(cx.io.now(), check, request) {
            CheckStatus::Decided(result) => {
                if result == Err(Reason::Overloaded) {
                    cx.report_limit(ResourceLimit::PasswordQueue);
                }
                cx.deliver_decision(request.0, &Decision::Password(request.1, result));
            }
            CheckStatus::Waiting(check) => {
                cx.io.actions.extend(check.map(|check| DriverRequest::CheckPassword(check).send()));
            }
        }
    }

    /// Resumes the requests that waited for `result`.
    pub(super) fn on_password_checked(&mut self, cx: &mut Context<'_>, result: PasswordResult) {
        for (conn, serial) in self.passwords.complete(result) {
            cx.deliver_decision(conn, &Decision::Password(serial, result.decision()));
        }
    }

    /// Decides on a token from the cache, or asks the verifier, which always replies. `share` is
    /// `None` for a token that was valid before.
    pub(super) fn verify_token(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        presented: (Port, Token),
        share: Option<VerificationShare>,
    ) {
        let is_recheck = share.is_none();
        match self.tokens.look_up(cx.io.now(), conn, &presented, share) {
            Lookup::Valid(access) => self.deliver_access(cx, conn, presented, Ok(access)),
            Lookup::Full => {
                cx.report_limit(ResourceLimit::TokenQueue);
                self.deliver_access(cx, conn, presented, Err(Reason::Overloaded.into()));
            }
            Lookup::Waiting => {}
            Lookup::Miss => {
                // An empty node learns only while it joins whether the cluster has any objects.
                let objects = &cx.io.snapshot.registry;
                let is_partial = objects.is_pending || !cx.is_ready && objects.tenants.is_empty();
                let registry = (!is_partial).then(|| Arc::clone(objects));
                let worker = cx.io.id;
                let (port, token) = presented;
                let message = ToVerifier::Verify { worker, port, token, is_recheck, registry };
                cx.io.actions.push_back(message.send());
            }
        }
    }

    /// Resumes the connections that waited for the verifier's result.
    pub(super) fn on_verified(
        &mut self,
        cx: &mut Context<'_>,
        presented: &(Port, Token),
        found: Result<Arc<Principal>, TokenError>,
    ) {
        // The objects may have changed during the verification.
        let found = found.and_then(|holder| {
            grants::restrict_principal(
                &cx.io.snapshot.registry,
                presented.0,
                holder,
                cx.unix_time(),
            )
            .map_err(TokenError::Other)
        });
        let subdomains = cx.io.config.public_url.is_some();
        self.has_plain_names |= found.as_ref().is_ok_and(|holder| holder.covers_plain_names);
        let access = found.map(|holder| {
            Access::new(cx.io.now(), holder)
                .with_subdomains(subdomains)
                .with_registry(&cx.io.snapshot.registry)
        });
        let Some(waiting) = self.tokens.complete(cx.io.now(), presented, access.as_ref().ok())
        else {
            return;
        };
        if let Ok(access) = &access {
            self.future_dated_tokens.record(cx.unix_time(), access.principal());
        }
        for conn in waiting {
            self.deliver_access(cx, conn, presented.clone(), access.clone());
        }
    }

    /// Verifies all tokens in use again, after keys or rules have changed. They were valid before,
    /// which exempts them from the limit on pending verifications.
    pub(super) fn reverify_all_tokens(&mut self, cx: &mut Context<'_>) {
        self.tokens.clear_cache();
        for conn in cx.conns.ids().collect::<Vec<_>>() {
            // A client must forget its results at once, whereas a tunnel only waits for a new one.
            match cx.conns.agent(conn).map(AgentConnection::credentials) {
                Some(Some(_)) => cx.backlog.push(conn, Task::ReverifyToken),
                Some(None) => {}
                None => self.reverify_connection(cx, conn),
            }
        }
    }

    /// Verifies the tokens that a connection uses now, and makes it forget its earlier results.
    pub(super) fn reverify_connection(&mut self, cx: &mut Context<'_>, conn: ConnId) {
        let used = cx.conns.get_mut(conn).map(|entry| entry.connection_mut().tokens_to_reverify());
        for presented in used.unwrap_or_default() {
            self.verify_token(cx, conn, presented, None);
        }
    }

    /// Returns the holder of a token in the cache, which may have expired.
    pub(super) fn cached_principal(&self, port: Port, token: &Token) -> Option<Arc<Principal>> {
        self.tokens.get(&(port, token.clone())).map(|access| Arc::clone(access.principal()))
    }

    fn deliver_access(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        at: (Port, Token),
        access: Result<Access, TokenError>,
    ) {
        let Some(entry) = cx.conns.get(conn) else { return };
        let access = access.map(|access| {
            self.without_revoked_endpoints(cx.unix_time(), entry.connection(), access)
        });
        if let Ok(access) = &access {
            self.record_token_use(cx, conn, access.principal());
        }
        cx.deliver_decision(conn, &Decision::Token(at, access.clone()));
        if let Some(entry) = cx.conns.get(conn) {
            self.index_holder(conn, &entry.kind, access.as_ref().ok());
        }
    }

    /// Updates the index of token holders after a connection has received `access`, or has become
    /// an agent's connection.
    pub(super) fn index_holder(&mut self, conn: ConnId, kind: &Kind, access: Option<&Access>) {
        if let Kind::Agent(agent) = kind
            && let Some((endpoint, _, access)) = agent.credentials()
        {
            self.token_holders.set_tunnel(conn, endpoint, access.grant());
        } else if let (Kind::Http1(_) | Kind::Http2(_) | Kind::Tcp(_), Some(access)) =
            (kind, access)
        {
            self.token_holders.add_client(conn, access.grant());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::auth::Grant;
    use crate::node::worker::test_kit::{config, conns, io};

    #[test]
    fn token_is_verified_once_for_all_connections_until_the_keys_change() {
        let mut io = io(&config());
        let mut authorizer = Authorizer::new(&io.seed);
        let mut table = Connections::new();
        let mut reporter = Reporter::default();
        let mut cx = Context {
            io: &mut io,
            conns: &mut table,
            reporter: &mut reporter,
            backlog: &mut Backlog::default(),
            is_ready: true,
        };
        let presented = (Port::Proxy, Token::new(b"secret"));
        let [first, second, third] = conns();

        authorizer.verify_token(&mut cx, first, presented.clone(), None);
        authorizer.verify_token(&mut cx, second, presented.clone(), None);
        let grant = Grant { lasts: Duration::from_hours(1), ..Grant::default() };
        let holder = Arc::new(Principal::new(crate::access::auth::principal::Role::User, grant));
        authorizer.on_verified(&mut cx, &presented, Ok(holder));
        authorizer.verify_token(&mut cx, third, presented.clone(), None);
        assert_eq!(cx.io.actions.len(), 1);

        authorizer.reverify_all_tokens(&mut cx);
        authorizer.verify_token(&mut cx, first, presented, None);
        assert_eq!(cx.io.actions.len(), 2);
    }
}
