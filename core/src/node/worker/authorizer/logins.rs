//! A worker's part of browser login: the steps that need the time, random numbers, the revocations
//! or the provider (`spec/login.md`).

use super::{Authorizer, Context, Request};
use crate::access::auth::index::Index;
use crate::access::login::Identity;
use crate::access::quotas::Owner;
use crate::basics::prelude::*;
use crate::basics::seed::{Rng, Seed};
use crate::basics::time::Instant;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::connections::check::{Decision, LoginStep};
use crate::node::message::DriverRequest;
use crate::node::model::fair_shares::FairShares;
use crate::node::model::login::flow::{Attempt, Flow, Outcome};
use crate::node::model::login::session::Session;
use crate::node::model::login::site::Site;
use crate::node::model::login::{Error, Failure};

/// The state that a worker keeps for logins. A restart loses only the codes being redeemed.
#[derive(Debug)]
pub(super) struct Logins {
    rng: Rng,
    /// The callbacks that wait for the provider. IDs increase, so the first one times out first.
    pending: BTreeMap<u64, PendingCallback>,
    last_id: u64,
    shares: FairShares<Option<Owner>, PENDING_PER_OWNER>,
}

#[derive(Debug)]
struct PendingCallback {
    request: Request,
    attempt: Attempt,
    share: Option<Owner>,
    deadline: Instant,
}

impl Logins {
    pub(super) fn new(seed: &Seed) -> Self {
        Self {
            rng: seed.fork("login").into_rng(),
            pending: BTreeMap::new(),
            last_id: 0,
            shares: FairShares::default(),
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.pending.first_key_value().map(|(_, pending)| pending.deadline)
    }
}

impl Authorizer {
    /// Decides until when a session is valid, and remembers who holds it.
    pub(in crate::node::worker) fn check_session(
        &mut self,
        cx: &mut Context<'_>,
        (conn, serial): Request,
        (site, session): &(Site, Arc<Session>),
    ) {
        let remaining =
            cx.io.snapshot.login.as_ref().zip(cx.io.unix_time).and_then(|(login, unix_time)| {
                let now = unix_time.as_unix();
                let is_revoked = session.is_revoked(&self.revocations, site, &login.issuer, now);
                session.remaining_lifetime(now, login.lifetime).filter(|_| !is_revoked)
            });
        if remaining.is_some() {
            self.token_holders.add_session(conn, &site.endpoint, session.subject_names());
        }
        let expires = remaining.map(|remaining| cx.io.now() + remaining);
        cx.deliver_decision(conn, &Decision::Session(serial, expires));
    }

    /// Performs a step of a login, and delivers the response unless it depends on the provider.
    pub(in crate::node::worker) fn perform_login_step(
        &mut self,
        cx: &mut Context<'_>,
        request: Request,
        step: LoginStep,
    ) {
        let outcome = match step {
            LoginStep::Start(start) => self.with_flow(cx, |flow, _| flow.start(start)),
            LoginStep::Finish(site, query, bindings) => self.with_flow(cx, |flow, revoked| {
                flow.redeem_ticket(&site, &query, &bindings, revoked)
            }),
            LoginStep::Callback(query, address) => {
                match self.redeem_code(cx, request, &query, address) {
                    Some(outcome) => Some(outcome),
                    None => return,
                }
            }
        };
        deliver_outcome(cx, request, outcome);
    }

    /// Sends the code of a callback to the driver, or else returns the response.
    fn redeem_code(
        &mut self,
        cx: &mut Context<'_>,
        request: Request,
        query: &[u8],
        address: Option<IpAddr>,
    ) -> Option<Outcome> {
        self.logins.last_id += 1;
        let id = (cx.io.id, self.logins.last_id);
        let (attempt, redemption) =
            match self.with_flow(cx, |flow, _| flow.handle_callback(query, id)) {
                Some(Ok(accepted)) => accepted,
                Some(Err(outcome)) => return Some(*outcome),
                None => return Some(Err(Error::ProviderUnavailable).into()),
            };
        let share = address.map(Owner::from_address);
        if !self.logins.shares.acquire(&share) {
            cx.report_limit(ResourceLimit::LoginQueue);
            return Some(attempt.fail(Error::ProviderUnavailable));
        }
        let deadline = cx.io.now() + REDEEM_TIMEOUT;
        self.logins
            .pending
            .insert(redemption.id, PendingCallback { request, attempt, share, deadline });
        cx.io.actions.push_back(DriverRequest::RedeemCode(Box::new(redemption)).send());
        None
    }

    /// Resumes the callback that waits for this result, unless it has timed out.
    pub(in crate::node::worker) fn on_code_redeemed(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        result: Result<Identity, Failure>,
    ) {
        let Some(PendingCallback { request, attempt, share, .. }) = self.logins.pending.remove(&id)
        else {
            return;
        };
        self.logins.shares.release(&share);
        let rules = Arc::clone(&cx.io.snapshot.rules);
        let list = rules.allow_list(&attempt.site.endpoint);
        let outcome = match result {
            Ok(user) => self.with_flow(cx, |flow, _| flow.issue_ticket(attempt, user, list)),
            Err(failure) => Some(attempt.fail(failure.into())),
        };
        deliver_outcome(cx, request, outcome);
    }

    /// Fails the callbacks for which the provider has taken too long.
    pub(super) fn expire_logins(&mut self, cx: &mut Context<'_>) {
        while let Some((id, first)) = self.logins.pending.first_key_value()
            && first.deadline <= cx.io.now()
        {
            self.on_code_redeemed(cx, *id, Err(Failure::Unavailable));
        }
    }

    /// Runs `step`, unless the node has no login or does not know the time yet.
    fn with_flow<T>(
        &mut self,
        cx: &mut Context<'_>,
        step: impl FnOnce(&mut Flow<'_>, &Index) -> T,
    ) -> Option<T> {
        let mut flow = Flow {
            settings: cx.io.snapshot.login.as_ref()?,
            public_url: cx.io.config.public_url.as_ref()?,
            now: cx.io.unix_time?.as_unix(),
            rng: &mut self.logins.rng,
            log_event: None,
        };
        let result = step(&mut flow, &self.revocations);
        if let Some(notice) = flow.log_event {
            cx.io.actions.push_back(DriverRequest::LogLogin(Box::new(notice)).send());
        }
        Some(result)
    }
}

fn deliver_outcome(cx: &mut Context<'_>, (conn, serial): Request, outcome: Option<Outcome>) {
    let outcome = outcome.unwrap_or_else(|| Err(Error::ProviderUnavailable).into());
    cx.deliver_decision(conn, &Decision::Login(serial, Box::new(outcome)));
}

/// The maximum number of pending codes of one client address. A worker has 2.5 times as many.
const PENDING_PER_OWNER: usize = 64;
/// How long a callback waits for the provider.
const REDEEM_TIMEOUT: Duration = Duration::from_secs(30);
