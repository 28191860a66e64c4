//! The state machine that decides on the tokens that workers receive (`spec/tokens.md`).

use crate::access::auth::Grant;
use crate::access::auth::claims::{ClaimsError, TokenClaims};
use crate::access::auth::index::Index;
use crate::access::auth::principal::{Principal, Role, TokenError};
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::machine::Machine;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::{Instant, Monotonic};
use crate::cluster::history::Cause;
use crate::cluster::management::grants::{CredentialCheck, CredentialError};
use crate::cluster::management::token::is_credential;
use crate::interface::host::{Action, Host, Input, Port};
use crate::node::control_plane::ControlPlane;
use crate::node::message::{DriverRequest, Message, ToVerifier, ToWorker, TokenCheck};

/// The state machine that decides on the tokens that a node's workers receive.
///
/// A node needs a verifier, at [`Address::Verifier`](crate::host::Address::Verifier), if any of its
/// ports requires tokens. The verifier checks the credentials of tenants itself. For any other
/// token, it sends the driver a [`TokenCheck`], and then applies expiry and revocations to the
/// claims that the driver returns. Workers cache the results.
///
/// The verifier owns no connections, but needs [`Input::Wall`] like every host. It does not finish
/// by itself: drop it when the rest of the node is done.
#[derive(Debug)]
pub struct Verifier {
    workers: u16,
    revocations: Index,
    clock: Monotonic,
    /// The wall-clock time in Unix seconds, or 0 until the driver has reported it.
    unix_time: u64,
    /// The difference between the wall clock and the monotonic clock, in seconds. If it changes,
    /// the wall clock has jumped.
    clock_offset: u64,
    next_clock_check: Instant,
    actions: VecDeque<Action<Message>>,
}

impl Verifier {
    /// Creates the verifier of a node. It starts with the control plane's revocations, so that the
    /// stored ones apply even to the first token.
    pub fn new(now: Instant, control_plane: &ControlPlane) -> Self {
        let mut verifier = Self::for_workers(now, control_plane.worker_count());
        verifier.revocations = control_plane.active_revocations();
        verifier
    }

    fn receive(&mut self, message: ToVerifier) {
        match message {
            ToVerifier::Verify { worker, port, token, is_recheck, registry } => {
                self.start_check(TokenCheck::new(worker, port, token, is_recheck, registry));
            }
            ToVerifier::TokenChecked(check, Ok(claims)) => self.check_claims(*check, &claims),
            ToVerifier::TokenChecked(check, Err(reason)) => {
                self.respond(*check, Err(reason.into()));
            }
            ToVerifier::VerifyAgain => self.broadcast(&ToWorker::VerifyAgain),
            ToVerifier::UpdateRevocations(update) => {
                for change in &update.changes {
                    self.revocations.apply(change);
                }
                self.broadcast(&ToWorker::UpdateRevocations(update));
            }
            ToVerifier::Stop => self.actions.push_back(Action::Done),
        }
    }

    fn start_check(&mut self, check: TokenCheck) {
        if is_credential(check.token()) {
            let result = self.check_credential(&check, check.token());
            self.respond(check, result.map_err(TokenError::from));
        } else {
            self.actions.push_back(DriverRequest::CheckToken(Box::new(check)).send());
        }
    }

    /// Decides on a token that the driver has found genuine. The current revocations apply,
    /// including any that arrived while the driver was checking the token.
    fn check_claims(&mut self, check: TokenCheck, claims: &TokenClaims) {
        // Without the time, every token would count as unexpired.
        if self.unix_time == 0 && claims.expires.is_some() {
            return self.respond(check, Err(Reason::VerifierUnavailable.into()));
        }
        let role = if check.port != Port::Admin {
            Role::User
        } else if !claims.operator {
            return self.refuse(check);
        } else if claims.read_only {
            Role::Reader
        } else {
            Role::Operator
        };
        let is_revoked = claims.find_revocation(&self.revocations, self.unix_time).is_some();
        let cause = match claims.to_grant(self.unix_time, check.is_recheck) {
            Ok(_) if is_revoked => Cause::TokenRevoked,
            Ok(grant) => return self.respond(check, Ok(Principal::new(role, grant))),
            Err(ClaimsError::Expired) => Cause::TokenExpired,
            Err(_) => return self.refuse(check),
        };
        if let Ok(grant) = claims.to_grant(self.unix_time, true) {
            self.report_former_holder(&check, cause, Principal::new(role, grant));
        }
        self.refuse(check);
    }

    fn refuse(&mut self, check: TokenCheck) {
        self.respond(check, Err(Reason::Unauthenticated.into()));
    }

    /// Sets the wall clock. After a jump, earlier results have used the wrong time, so the workers
    /// must verify their tokens again.
    fn set_unix_time(&mut self, unix_time: u64) {
        let offset = unix_time.saturating_sub(self.clock.now().since(Instant::ZERO).as_secs());
        if self.unix_time == 0 {
            self.clock_offset = offset;
        } else if offset.abs_diff(self.clock_offset) > CLOCK_JUMP_THRESHOLD {
            self.clock_offset = offset;
            self.broadcast(&ToWorker::VerifyAgain);
        }
        self.unix_time = unix_time;
    }

    fn broadcast(&mut self, message: &ToWorker) {
        for worker in (0..self.workers).map(WorkerId) {
            self.actions.push_back(message.clone().send(worker));
        }
    }
}

/// The single steps, for Pico's own driver. That driver accepts invites as tokens, waits for the
/// keys of issuers, and logs the cause of each refusal.
#[doc(hidden)]
impl Verifier {
    /// Creates a verifier that has no revocations yet.
    pub fn for_workers(now: Instant, workers: u16) -> Self {
        Self {
            workers,
            revocations: Index::default(),
            clock: Monotonic::starting_at(now),
            unix_time: 0,
            clock_offset: 0,
            next_clock_check: now + CLOCK_CHECK_INTERVAL,
            actions: VecDeque::new(),
        }
    }

    /// Verifies `token` as a tenant's credential. The caller must then respond.
    pub fn check_credential(
        &mut self,
        check: &TokenCheck,
        token: &[u8],
    ) -> Result<Principal, CredentialError> {
        let strict = CredentialCheck {
            registry: check.registry.as_deref(),
            revocations: &self.revocations,
            port: check.port,
            now: self.unix_time,
            is_recheck: check.is_recheck,
        };
        let result = strict.verify(token);
        let no_revocations = Index::default();
        let lenient = CredentialCheck { revocations: &no_revocations, is_recheck: true, ..strict };
        let (cause, holder) = match result {
            Err(CredentialError::Expired) => (Cause::TokenExpired, lenient.verify(token)),
            Err(CredentialError::Revoked) => (Cause::TokenRevoked, lenient.verify(token)),
            // Without the hash, nothing proves that the token is genuine.
            Err(CredentialError::Deleted) => {
                (Cause::CredentialDeleted, Ok(Principal::new(Role::User, Grant::default())))
            }
            Ok(_) | Err(_) => return result,
        };
        if let Ok(holder) = holder {
            self.report_former_holder(check, cause, holder);
        }
        result
    }

    /// Reports what an agent's token allowed before it expired or was revoked, so that the history
    /// of those endpoints can explain the refusal.
    pub fn report_former_holder(&mut self, check: &TokenCheck, cause: Cause, holder: Principal) {
        if check.port == Port::Upstream {
            let message =
                ToWorker::TokenExpiredOrRevoked(check.token.clone(), cause, Arc::new(holder));
            self.actions.push_back(message.send(check.worker));
        }
    }

    /// Sends the result of a check to its worker.
    pub fn respond(&mut self, check: TokenCheck, result: Result<Principal, TokenError>) {
        let TokenCheck { worker, port, token, .. } = check;
        let message = ToWorker::Verified { port, token, result: result.map(Arc::new) };
        self.actions.push_back(message.send(worker));
    }

    /// Returns the revocations that are in effect.
    pub const fn revocations(&self) -> &Index {
        &self.revocations
    }

    /// Returns the wall-clock time in Unix seconds.
    pub const fn unix_time(&self) -> u64 {
        self.unix_time
    }
}

impl Machine for Verifier {
    type Input = Input<Message>;
    type Action = Action<Message>;

    fn handle(&mut self, now: Instant, input: Input<Message>) {
        self.clock.advance(now);
        if let Input::Wall(time) = input {
            self.set_unix_time(time.as_unix());
        } else if let Input::Letter(message) = input {
            let Message::Verifier(message) = message else { return message.report_misaddressed() };
            self.receive(message);
        }
    }

    fn tick(&mut self, now: Instant) {
        // The timer only wakes the driver, which then reports the wall-clock time.
        let now = self.clock.advance(now);
        if self.next_clock_check <= now {
            self.next_clock_check = now + CLOCK_CHECK_INTERVAL;
        }
    }

    fn poll(&mut self) -> Option<Action<Message>> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        Some(self.next_clock_check)
    }
}

impl Host for Verifier {
    type Letter = Message;

    fn outbox(&self, _conn: ConnId) -> Option<&Outbox> {
        None
    }

    fn read_capacity(&self, _conn: ConnId) -> usize {
        0
    }
}

/// How often to check for a wall-clock jump.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Wall-clock drift, in seconds, above which the clock is considered to have jumped.
const CLOCK_JUMP_THRESHOLD: u64 = 60;
