//! A worker's part of browser login: the steps that need the time, random numbers, the revocations
//! or the provider (`spec/login.md`).

use super::Worker;
use crate::access::auth::index::{Change, Index};
use crate::access::auth::{Revocation, Revoked};
use crate::access::login::Identity;
use crate::access::quotas::Owner;
use crate::basics::id::ConnId;
use crate::basics::seed::{Dice, Seed};
use crate::basics::sorted_map::SortedMap;
use crate::basics::sorted_set::SortedSet;
use crate::basics::time::Instant;
use crate::server::check::{Decision, LoginStep};
use crate::server::login::flow::{Attempt, Flow, Outcome};
use crate::server::login::session::Session;
use crate::server::login::site::Site;
use crate::server::login::{Error, Failure};
use crate::server::message::ToDriver;
use crate::server::shares::Shares;
use crate::server::snapshot::Snapshot;
use alloc::boxed::Box;
use alloc::sync::Arc;
use core::net::IpAddr;
use core::time::Duration;

/// The state that a worker keeps for logins. A restart loses only the codes being redeemed.
#[derive(Debug)]
pub(super) struct Logins {
    rng: Dice,
    /// The revocations of subjects and endpoints.
    revocations: Index,
    /// The connections that have presented a session.
    pub(super) holders: SortedSet<ConnId>,
    /// The callbacks that wait for the provider. IDs increase, so the first one times out first.
    pending: SortedMap<u64, Pending>,
    last_id: u64,
    shares: Shares<Option<Owner>, PENDING_EACH>,
}

#[derive(Debug)]
struct Pending {
    request: (ConnId, u64),
    attempt: Attempt,
    share: Option<Owner>,
    deadline: Instant,
}

impl Logins {
    pub(super) fn new(seed: &Seed) -> Self {
        Self {
            rng: seed.fork("login").roll(),
            revocations: Index::default(),
            holders: SortedSet::new(),
            pending: SortedMap::new(),
            last_id: 0,
            shares: Shares::default(),
        }
    }

    pub(super) fn add_revocation(&mut self, revocation: &Revocation) {
        if matches!(revocation.of, Revoked::Subject | Revoked::Endpoint) {
            self.revocations.apply(&Change::Add(revocation.clone()));
        }
    }

    pub(super) fn remove_revocation(&mut self, revocation: &Revocation) {
        self.revocations.apply(&Change::Remove(revocation.clone()));
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.pending.first_key_value().map(|(_, pending)| pending.deadline)
    }
}

impl Worker {
    /// Decides until when a session is valid, and remembers who holds it.
    pub(super) fn check_session(
        &mut self,
        conn: ConnId,
        serial: u64,
        site: &Site,
        session: &Session,
    ) {
        let remaining = self.snapshot.login.as_ref().zip(self.wall).and_then(|(login, wall)| {
            let now = wall.as_unix();
            let is_revoked = session.is_revoked(&self.logins.revocations, site, &login.issuer, now);
            session.remaining(now, login.lifetime).filter(|_| !is_revoked)
        });
        if remaining.is_some() {
            self.logins.holders.insert(conn);
            self.revocations.holders.add_session(conn, &site.endpoint, session.names());
        }
        let expires = remaining.map(|remaining| self.clock.now() + remaining);
        self.decide(conn, &Decision::Session(serial, expires));
    }

    /// Performs a step of a login, and delivers the response unless it depends on the provider.
    pub(super) fn login_step(&mut self, request: (ConnId, u64), step: LoginStep) {
        let outcome = match step {
            LoginStep::Start(start) => self.with_flow(|flow, _| flow.start(start)),
            LoginStep::Finish(site, query, bindings) => {
                self.with_flow(|flow, revoked| flow.finish(&site, &query, &bindings, revoked))
            }
            LoginStep::Callback(query, address) => match self.redeem(request, &query, address) {
                Some(outcome) => Some(outcome),
                None => return,
            },
        };
        self.deliver_outcome(request, outcome);
    }

    /// Sends the code of a callback to the driver, or else returns the response.
    fn redeem(
        &mut self,
        request: (ConnId, u64),
        query: &[u8],
        address: Option<IpAddr>,
    ) -> Option<Outcome> {
        self.logins.last_id += 1;
        let id = (self.id, self.logins.last_id);
        let (attempt, redemption) = match self.with_flow(|flow, _| flow.callback(query, id)) {
            Some(Ok(accepted)) => accepted,
            Some(Err(outcome)) => return Some(*outcome),
            None => return Some(Err(Error::ProviderUnavailable).into()),
        };
        let share = address.map(Owner::at);
        if !self.logins.shares.acquire(&share) {
            return Some(attempt.fail(Error::ProviderUnavailable));
        }
        let deadline = self.clock.now() + REDEEM_TIMEOUT;
        self.logins.pending.insert(redemption.id, Pending { request, attempt, share, deadline });
        self.actions.push_back(ToDriver::RedeemCode(Box::new(redemption)).send());
        None
    }

    /// Resumes the callback that waits for this result, unless it has timed out.
    pub(super) fn code_redeemed(&mut self, id: u64, result: Result<Identity, Failure>) {
        let Some(Pending { request, attempt, share, .. }) = self.logins.pending.remove(&id) else {
            return;
        };
        self.logins.shares.release(&share);
        let rules = Arc::clone(&self.snapshot.rules);
        let list = rules.allow_list(&attempt.site.endpoint);
        let outcome = match result {
            Ok(user) => self.with_flow(|flow, _| flow.issue_ticket(attempt, user, list)),
            Err(failure) => Some(attempt.fail(failure.into())),
        };
        self.deliver_outcome(request, outcome);
    }

    /// Fails the callbacks for which the provider has taken too long.
    pub(super) fn tick_logins(&mut self, now: Instant) {
        while let Some((id, first)) = self.logins.pending.first_key_value()
            && first.deadline <= now
        {
            self.code_redeemed(*id, Err(Failure::Unavailable));
        }
    }

    /// Aborts the requests whose sessions lost their access when the snapshot replaced `before`.
    pub(super) fn review_sessions(&mut self, before: &Snapshot) {
        if self.logins.holders.is_empty()
            || self.snapshot.serves_like(before)
                && self.snapshot.registry.rules.changes_since(&before.registry.rules).is_empty()
        {
            return;
        }
        for conn in self.logins.holders.clone() {
            self.decide(conn, &Decision::ReviewSessions);
        }
    }

    /// Runs `step`, unless the node has no login or does not know the time yet.
    fn with_flow<T>(&mut self, step: impl FnOnce(&mut Flow<'_>, &Index) -> T) -> Option<T> {
        let mut flow = Flow {
            settings: self.snapshot.login.as_ref()?,
            public: self.settings.public_url.as_ref()?,
            now: self.wall?.as_unix(),
            rng: &mut self.logins.rng,
        };
        Some(step(&mut flow, &self.logins.revocations))
    }

    fn deliver_outcome(&mut self, (conn, serial): (ConnId, u64), outcome: Option<Outcome>) {
        let outcome = outcome.unwrap_or_else(|| Err(Error::ProviderUnavailable).into());
        self.decide(conn, &Decision::Login(serial, Box::new(outcome)));
    }
}

/// The maximum number of pending codes of one client address. A worker has 2.5 times as many.
const PENDING_EACH: usize = 64;
/// How long a callback waits for the provider.
const REDEEM_TIMEOUT: Duration = Duration::from_secs(30);
