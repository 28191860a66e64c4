//! One order for one name, from its creation to the download of the certificate (RFC 8555,
//! section 7.4).

use super::failure::{Cause, Failure};
use super::http::Response;
use super::job::NextStep;
use super::jws;
use super::message::Challenge;
use super::objects::{self, Problem, State, Url};
use super::options::{CertificateSpec, ChallengeType};
use super::session::{Context, Progress, Session};
use super::store::{Account, Key, OpenOrder};
use crate::basics::backoff::Backoff;
use crate::basics::prelude::*;
use serde_json::{Map, Value, json};

/// The total wait for a validation or for issuance, after which the order is suspended so that
/// other names get their turn.
const POLLING_TIME_MAX: Duration = Duration::from_secs(10);
/// The suspensions after which an order is reported as failing: about 4 minutes.
const SUSPENSIONS_BEFORE_REPORT: u32 = 5;
/// The suspensions after which an unfinished validation has failed: about an hour.
const SUSPENSIONS_MAX: u32 = 10;
/// The number of failed polls that one attempt repeats.
const RETRIES_MAX: u32 = 3;
/// An order for one name should have one authorization.
const AUTHORIZATIONS_MAX: usize = 8;
/// The delay between polls of an order.
const POLL_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(150), Duration::from_millis(4_800));
/// The longest `Retry-After`, in seconds, that is obeyed in the response to a poll.
const POLL_WAIT_MAX: u64 = 60;
const TOKEN_MAX: usize = 256;
/// The longest certificate chain, which must fit into a record.
const CHAIN_MAX: usize = 32 << 10;

pub(super) struct Order {
    spec: CertificateSpec,
    session: Session,
    stage: Stage,
    open: Option<OpenOrder>,
    /// The ARI identifier of the certificate that this order renews.
    replaces: Option<String>,
    /// The number of authorizations that are known to be valid.
    valid_authorizations: usize,
    polls: u32,
    waited: Duration,
    retries: u32,
    /// How often earlier attempts have suspended the order.
    suspensions: u32,
    /// The challenge that is being published.
    publishing_challenge: Option<Challenge>,
    /// The last error of a validation that the CA is retrying.
    validation_error: Option<Problem>,
}

/// The request that is in flight, or that follows the current wait.
#[derive(Clone)]
enum Stage {
    /// Fetching an order that an earlier attempt created.
    Resume(Url),
    Create,
    /// Fetching the order.
    Poll(Url),
    /// Fetching an authorization whose challenge is not published yet.
    FetchAuthorization(Url),
    /// Asking the CA to validate a published challenge.
    RequestValidation {
        authorization: Url,
        challenge: Url,
    },
    /// Fetching an authorization that the CA is validating.
    PollValidation(Url),
    Finalize,
    Download,
}

impl Order {
    /// Creates an order, which continues `open` if possible. Start it with [`Self::advance`].
    pub(super) fn new(
        spec: CertificateSpec,
        session: Session,
        open: Option<OpenOrder>,
        replaces: Option<String>,
        suspensions: u32,
    ) -> Self {
        let stage = open.as_ref().map_or(Stage::Create, |open| Stage::Resume(open.url.clone()));
        let replaces = replaces.filter(|_| session.directory().renewal_info.is_some());
        Self {
            spec,
            session,
            stage,
            open,
            replaces,
            valid_authorizations: 0,
            polls: 0,
            waited: Duration::ZERO,
            retries: 0,
            suspensions,
            publishing_challenge: None,
            validation_error: None,
        }
    }

    /// Sends the request of the current stage.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>) -> Result<NextStep, Failure> {
        if let (Some(challenge), Some(open)) = (self.publishing_challenge.take(), &mut self.open) {
            open.accepted = matches!(self.stage, Stage::PollValidation(_));
            open.challenge = Some(challenge);
        }
        let (url, payload) = match &self.stage {
            Stage::Create => (self.session.directory().new_order.clone(), Some(self.payload(cx))),
            Stage::RequestValidation { challenge, .. } => (challenge.clone(), Some(json!({}))),
            Stage::Resume(url)
            | Stage::Poll(url)
            | Stage::FetchAuthorization(url)
            | Stage::PollValidation(url) => (url.clone(), None),
            Stage::Finalize | Stage::Download => (self.open_order()?.url.clone(), None),
        };
        let request = self.session.post(cx, &url, payload.as_ref())?;
        Ok(if payload.is_some() {
            NextStep::SendRateLimited(request)
        } else {
            NextStep::Send(request)
        })
    }

    pub(super) fn receive(
        &mut self,
        cx: &mut Context<'_>,
        response: &Response,
    ) -> Result<NextStep, Failure> {
        if let Progress::Send(request) = self.session.receive(cx, response)? {
            return Ok(NextStep::Send(request));
        }
        if !response.is_success() {
            return self.handle_error_response(cx, response);
        }
        match self.stage.clone() {
            Stage::Create => {
                let url = Url::location(response)?;
                let key = Key(cx.crypto.generate_key()?);
                self.open = Some(OpenOrder { url, key, challenge: None, accepted: false });
                self.handle_order(cx, response)
            }
            Stage::Resume(_) | Stage::Poll(_) | Stage::Finalize => self.handle_order(cx, response),
            Stage::FetchAuthorization(url) | Stage::PollValidation(url) => {
                self.handle_authorization(cx, url, response)
            }
            Stage::RequestValidation { authorization, .. } => {
                let challenge = objects::parse(response, "challenge").ok();
                if let Some(failed) = challenge.filter(objects::Challenge::has_failed) {
                    return Err(Failure::validation(failed.error));
                }
                self.update_open_order(|open| open.accepted = true);
                self.poll_later(cx, Stage::PollValidation(authorization), response)
            }
            Stage::Download => {
                let chain =
                    str::from_utf8(&response.body).ok().filter(|pem| pem.len() <= CHAIN_MAX);
                let chain =
                    chain.ok_or_else(|| Failure::rejected("the CA sent an invalid chain"))?;
                Ok(NextStep::Issued { chain: chain.into(), key: self.open_order()?.key.clone() })
            }
        }
    }

    /// Repeats a request that has failed, if that is safe and takes little time.
    pub(super) fn retry(&mut self, mut failure: Failure) -> Result<NextStep, Failure> {
        let is_issued = matches!(self.stage, Stage::Download);
        self.stage = match self.stage.clone() {
            Stage::Create | Stage::Finalize => return Err(failure),
            Stage::Download => Stage::Poll(self.open_order()?.url.clone()),
            Stage::RequestValidation { authorization, .. } => {
                Stage::FetchAuthorization(authorization)
            }
            same @ (Stage::Resume(_)
            | Stage::Poll(_)
            | Stage::FetchAuthorization(_)
            | Stage::PollValidation(_)) => same,
        };
        // A limit on polls is no reason for a long backoff, and a failed download is no reason to
        // order another certificate.
        if failure.cause == Cause::Deferred || failure.cause == Cause::Rejected && is_issued {
            failure.cause = Cause::Temporary;
        }
        failure.retry_after = failure.retry_after.map(|seconds| seconds.min(POLL_WAIT_MAX));
        self.retries += 1;
        let delay = self.next_delay(failure.retry_after.unwrap_or(0));
        delay.filter(|_| self.retries <= RETRIES_MAX).map(NextStep::Sleep).ok_or(failure)
    }

    pub(super) const fn account(&self) -> &Account {
        self.session.account()
    }

    /// Returns what another attempt needs to resume this order.
    pub(super) const fn resumable_state(&self) -> Option<&OpenOrder> {
        self.open.as_ref()
    }

    fn payload(&self, cx: &Context<'_>) -> Value {
        let mut payload = Map::new();
        payload.insert("identifiers".into(), json!([{ "type": "dns", "value": self.spec.name }]));
        for (field, value) in [("profile", &cx.options.profile), ("replaces", &self.replaces)] {
            payload.extend(value.as_deref().map(|value| (field.into(), value.into())));
        }
        payload.into()
    }

    /// Handles an error response.
    fn handle_error_response(
        &mut self,
        cx: &mut Context<'_>,
        response: &Response,
    ) -> Result<NextStep, Failure> {
        let failure = Failure::from_response(response, true, cx.now);
        let is_rejected = failure.cause == Cause::Rejected;
        let is_missing = response.status == 404;
        let next = match &self.stage {
            // An order that was suspended a moment ago has not expired yet.
            Stage::Resume(_)
                if is_missing && (1..SUSPENSIONS_BEFORE_REPORT).contains(&self.suspensions) =>
            {
                return self.poll_later(cx, self.stage.clone(), response);
            }
            // The order has expired, or belongs to another account.
            Stage::Resume(_) if is_rejected || is_missing => Stage::Create,
            // CAs refuse `replaces` with many different errors.
            Stage::Create if is_rejected && self.replaces.take().is_some() => Stage::Create,
            // Let's Encrypt reads from replicas, which may not have a new object yet.
            Stage::Poll(_)
            | Stage::FetchAuthorization(_)
            | Stage::PollValidation(_)
            | Stage::RequestValidation { .. }
                if is_missing =>
            {
                return self.poll_later(cx, self.stage.clone(), response);
            }
            Stage::Finalize | Stage::Download if is_missing => {
                return self.poll_later(cx, Stage::Poll(self.open_order()?.url.clone()), response);
            }
            // In these two cases, another node that shares the order may have been faster.
            Stage::RequestValidation { authorization, .. } if is_rejected => {
                return self.poll_later(cx, Stage::PollValidation(authorization.clone()), response);
            }
            Stage::Finalize if Problem::from_response(response).kind() == "orderNotReady" => {
                return self.poll_later(cx, Stage::Poll(self.open_order()?.url.clone()), response);
            }
            Stage::Resume(_)
            | Stage::Create
            | Stage::Poll(_)
            | Stage::FetchAuthorization(_)
            | Stage::RequestValidation { .. }
            | Stage::PollValidation(_)
            | Stage::Finalize
            | Stage::Download => return self.retry(failure),
        };
        self.enter_stage(cx, next)
    }

    fn handle_order(
        &mut self,
        cx: &mut Context<'_>,
        response: &Response,
    ) -> Result<NextStep, Failure> {
        let order: objects::Order = objects::parse(response, "order")?;
        if matches!(order.status, State::Ready | State::Processing | State::Valid) {
            self.update_open_order(|open| open.challenge = None);
        }
        let open = self.open_order()?.clone();
        let authorization =
            order.authorizations.unwrap_or_default().into_iter().nth(self.valid_authorizations);
        match (order.status, authorization, order.finalize, order.certificate) {
            // A validation that failed between attempts counts like any other.
            (State::Invalid, Some(url), ..) if open.challenge.is_some() => {
                self.enter_stage(cx, Stage::PollValidation(url))
            }
            (State::Invalid, ..)
                if matches!(self.stage, Stage::Resume(_)) && self.suspensions == 0 =>
            {
                self.enter_stage(cx, Stage::Create)
            }
            (State::Invalid, ..) => {
                let problem = order.error.unwrap_or_default();
                Err(Failure::rejected(format!("the order is invalid: {problem}")))
            }
            (State::Pending, Some(url), ..) => self.enter_stage(cx, Stage::FetchAuthorization(url)),
            (State::Ready, _, Some(url), _) if !matches!(self.stage, Stage::Finalize) => {
                let csr = cx.crypto.csr(&open.key.0, core::slice::from_ref(&self.spec.name))?;
                self.stage = Stage::Finalize;
                self.session
                    .post(cx, &url, Some(&json!({ "csr": jws::base64(csr) })))
                    .map(NextStep::SendRateLimited)
            }
            (State::Valid, _, _, Some(url)) => {
                self.stage = Stage::Download;
                self.session.post(cx, &url, None).map(NextStep::Send)
            }
            _ => self.poll_later(cx, Stage::Poll(open.url), response),
        }
    }

    fn handle_authorization(
        &mut self,
        cx: &mut Context<'_>,
        url: Url,
        response: &Response,
    ) -> Result<NextStep, Failure> {
        let authorization: objects::Authorization = objects::parse(response, "authorization")?;
        let mut challenges = authorization.challenges.unwrap_or_default().into_iter();
        let kind = self.spec.challenge_type.as_str();
        match authorization.status {
            State::Valid if self.valid_authorizations == AUTHORIZATIONS_MAX => {
                Err(Failure::rejected("the CA requires too many authorizations"))
            }
            State::Valid => {
                self.valid_authorizations += 1;
                self.polls = 0;
                self.waited = Duration::ZERO;
                self.validation_error = None;
                self.update_open_order(|open| open.challenge = None);
                self.enter_stage(cx, Stage::Poll(self.open_order()?.url.clone()))
            }
            State::Invalid => {
                Err(Failure::validation(challenges.find_map(|challenge| challenge.error)))
            }
            State::Pending if matches!(self.stage, Stage::FetchAuthorization(_)) => {
                let Some(offer) = challenges.find(|challenge| challenge.kind == kind) else {
                    let text = format!("the CA offers no {kind} challenge");
                    return Err(Failure::new(Cause::Validation, text));
                };
                let challenge =
                    self.answer_challenge(cx, offer.token.as_deref().unwrap_or_default())?;
                let open = self.open_order()?;
                let is_published = open.challenge.as_ref() == Some(&challenge);
                // step-ca validates before it responds, so that response may have timed out.
                if is_published && offer.has_failed() {
                    return Err(Failure::validation(offer.error));
                }
                // Boulder can report `pending` while it validates, and would then validate again.
                let is_accepted = is_published && open.accepted;
                self.stage = if is_accepted || offer.status == Some(State::Processing) {
                    Stage::PollValidation(url)
                } else {
                    Stage::RequestValidation { authorization: url, challenge: offer.url }
                };
                self.publishing_challenge = Some(challenge.clone());
                Ok(NextStep::PublishChallenge(challenge))
            }
            State::Pending | State::Ready | State::Processing => {
                if let Some(own) = challenges.find(|challenge| challenge.kind == kind) {
                    if own.has_failed() {
                        return Err(Failure::validation(own.error));
                    }
                    self.validation_error = own.error;
                }
                self.poll_later(cx, Stage::PollValidation(url), response)
            }
        }
    }

    /// Computes the answer to a challenge.
    fn answer_challenge(&self, cx: &Context<'_>, token: &str) -> Result<Challenge, Failure> {
        // The token is served to anybody, so it must be base64url (RFC 8555, section 8.3).
        let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        if !(1..=TOKEN_MAX).contains(&token.len()) || !token.bytes().all(is_safe) {
            return Err(Failure::rejected("the CA sent an invalid challenge token"));
        }
        let response = jws::key_authorization(cx.crypto, &self.account().key.0, token)?;
        let name = &self.spec.name;
        Ok(match self.spec.challenge_type {
            ChallengeType::Http01 => {
                Challenge::Http { host: name.clone(), token: token.into(), response }
            }
            ChallengeType::Dns01 | ChallengeType::Dns01Command => Challenge::Dns {
                name: format!("_acme-challenge.{}", name.strip_prefix("*.").unwrap_or(name)),
                value: jws::base64(cx.crypto.sha256(response.as_bytes())),
            },
        })
    }

    fn enter_stage(&mut self, cx: &mut Context<'_>, stage: Stage) -> Result<NextStep, Failure> {
        self.stage = stage;
        self.advance(cx)
    }

    /// Enters `stage` after the CA's `Retry-After`, or after an exponential backoff.
    fn poll_later(
        &mut self,
        cx: &Context<'_>,
        stage: Stage,
        response: &Response,
    ) -> Result<NextStep, Failure> {
        self.stage = stage;
        let retry_after = response.retry_after(cx.now).unwrap_or(0).min(POLL_WAIT_MAX);
        if let Some(delay) = self.next_delay(retry_after) {
            return Ok(NextStep::Sleep(delay));
        }
        let text = match &self.validation_error {
            Some(problem) => format!("the CA has not validated the name yet: {problem}"),
            None => "the CA is still processing the order".into(),
        };
        if self.suspensions >= SUSPENSIONS_MAX && self.open_order()?.challenge.is_some() {
            return Err(Failure::new(Cause::Validation, text));
        }
        let is_reported =
            self.validation_error.is_some() || self.suspensions >= SUSPENSIONS_BEFORE_REPORT;
        Ok(NextStep::Suspend {
            retry_after,
            failure: is_reported.then(|| Failure::temporary(text)),
        })
    }

    /// Returns the delay before the next poll, or `None` if the time for polling would be exceeded.
    fn next_delay(&mut self, retry_after: u64) -> Option<Duration> {
        let delay = POLL_BACKOFF.delay(self.polls).max(Duration::from_secs(retry_after));
        self.polls += 1;
        self.waited += delay;
        (self.waited <= POLLING_TIME_MAX).then_some(delay)
    }

    fn update_open_order(&mut self, update: impl FnOnce(&mut OpenOrder)) {
        if let Some(open) = &mut self.open {
            update(open);
        }
    }

    fn open_order(&self) -> Result<&OpenOrder, Failure> {
        debug_assert!(self.open.is_some(), "only the first stage has no order");
        self.open.as_ref().ok_or_else(|| Failure::temporary("the order was not created"))
    }
}
