//! One order for one name, from its creation to the download of the certificate (RFC 8555,
//! section 7.4).

use super::failure::{Cause, Failure};
use super::http::Response;
use super::job::Next;
use super::jws;
use super::message::Challenge;
use super::objects::{self, Problem, State, Url};
use super::options::{Method, Wanted};
use super::session::{Context, Progress, Session};
use super::store::{Account, Key, OpenOrder};
use crate::backoff::Backoff;
use alloc::format;
use alloc::string::String;
use core::time::Duration;
use serde_json::{Map, Value, json};

/// Polls after which the order is left for later, so that other names get their turn. They take
/// about three minutes.
const POLLS_MAX: u32 = 40;
/// The delay between polls of an order.
const POLL_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(150), Duration::from_millis(4_800));
/// The longest `Retry-After`, in seconds, that is spent waiting inside an order.
const POLL_WAIT_MAX: u64 = 60;
const TOKEN_MAX: usize = 256;
/// The longest certificate chain, which must fit into a record.
const CHAIN_MAX: usize = 32 << 10;

pub(super) struct Order {
    wanted: Wanted,
    session: Session,
    stage: Stage,
    open: Option<OpenOrder>,
    /// The ARI identifier of the certificate that this order renews.
    replaces: Option<String>,
    /// The number of authorizations that are known to be valid.
    authorized: usize,
    polls: u32,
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
    Authorize(Url),
    /// Asking the CA to validate a published challenge.
    Accept {
        authorization: Url,
        challenge: Url,
    },
    /// Fetching an authorization that the CA is validating.
    Validate(Url),
    Finalize,
    Download,
}

impl Order {
    /// Creates an order, which continues `open` if possible. Start it with [`Self::proceed`].
    pub(super) fn new(
        wanted: Wanted,
        session: Session,
        open: Option<OpenOrder>,
        replaces: Option<String>,
    ) -> Self {
        let stage = open.as_ref().map_or(Stage::Create, |open| Stage::Resume(open.url.clone()));
        let replaces = replaces.filter(|_| session.directory().renewal_info.is_some());
        Self { wanted, session, stage, open, replaces, authorized: 0, polls: 0 }
    }

    /// Sends the request of the current stage.
    pub(super) fn proceed(&mut self, cx: &mut Context<'_>) -> Result<Next, Failure> {
        let (url, payload) = match &self.stage {
            Stage::Create => (self.session.directory().new_order.clone(), Some(self.payload(cx))),
            Stage::Accept { challenge, .. } => (challenge.clone(), Some(json!({}))),
            Stage::Resume(url)
            | Stage::Poll(url)
            | Stage::Authorize(url)
            | Stage::Validate(url) => (url.clone(), None),
            Stage::Finalize | Stage::Download => (self.open_order()?.url.clone(), None),
        };
        self.session.post(cx, &url, payload.as_ref()).map(Next::Send)
    }

    pub(super) fn receive(
        &mut self,
        cx: &mut Context<'_>,
        response: &Response,
    ) -> Result<Next, Failure> {
        if let Progress::Send(request) = self.session.receive(cx, response)? {
            return Ok(Next::Send(request));
        }
        if !response.is_success() {
            return self.recover(cx, response);
        }
        match self.stage.clone() {
            Stage::Create => {
                let url = Url::location(response)?;
                self.open = Some(OpenOrder { url, key: Key(cx.crypto.generate_key()?) });
                self.examine_order(cx, response)
            }
            Stage::Resume(_) | Stage::Poll(_) | Stage::Finalize => self.examine_order(cx, response),
            Stage::Authorize(url) | Stage::Validate(url) => {
                self.examine_authorization(cx, url, response)
            }
            Stage::Accept { authorization, .. } => {
                self.poll_later(cx, Stage::Validate(authorization), response)
            }
            Stage::Download => {
                let chain =
                    str::from_utf8(&response.body).ok().filter(|pem| pem.len() <= CHAIN_MAX);
                let chain =
                    chain.ok_or_else(|| Failure::rejected("the CA sent an invalid chain"))?;
                Ok(Next::Issued { chain: chain.into(), key: self.open_order()?.key.clone() })
            }
        }
    }

    pub(super) const fn account(&self) -> &Account {
        self.session.account()
    }

    /// Returns what another attempt needs to resume this order.
    pub(super) const fn open(&self) -> Option<&OpenOrder> {
        self.open.as_ref()
    }

    fn payload(&self, cx: &Context<'_>) -> Value {
        let mut payload = Map::new();
        payload.insert("identifiers".into(), json!([{ "type": "dns", "value": self.wanted.name }]));
        for (field, value) in [("profile", &cx.options.profile), ("replaces", &self.replaces)] {
            payload.extend(value.as_deref().map(|value| (field.into(), value.into())));
        }
        payload.into()
    }

    /// Handles an error response.
    fn recover(&mut self, cx: &mut Context<'_>, response: &Response) -> Result<Next, Failure> {
        let failure = Failure::of(response, true, cx.now);
        let is_rejected = failure.cause == Cause::Rejected;
        let is_missing = response.status == 404;
        let next = match &self.stage {
            // The order has expired, or belongs to another account.
            Stage::Resume(_) if is_rejected || is_missing => Stage::Create,
            // CAs refuse `replaces` with many different errors.
            Stage::Create if is_rejected && self.replaces.take().is_some() => Stage::Create,
            // Let's Encrypt reads from replicas, which may not have a new object yet.
            Stage::Poll(_) | Stage::Authorize(_) | Stage::Validate(_) | Stage::Accept { .. }
                if is_missing =>
            {
                return self.poll_later(cx, self.stage.clone(), response);
            }
            Stage::Finalize | Stage::Download if is_missing => {
                return self.poll_later(cx, Stage::Poll(self.open_order()?.url.clone()), response);
            }
            // In these two cases, another node that shares the order may have been faster.
            Stage::Accept { authorization, .. } if is_rejected => {
                return self.poll_later(cx, Stage::Validate(authorization.clone()), response);
            }
            Stage::Finalize if Problem::of(response).kind() == "orderNotReady" => {
                return self.poll_later(cx, Stage::Poll(self.open_order()?.url.clone()), response);
            }
            Stage::Resume(_)
            | Stage::Create
            | Stage::Poll(_)
            | Stage::Authorize(_)
            | Stage::Accept { .. }
            | Stage::Validate(_)
            | Stage::Finalize
            | Stage::Download => return Err(failure),
        };
        self.enter(cx, next)
    }

    fn examine_order(
        &mut self,
        cx: &mut Context<'_>,
        response: &Response,
    ) -> Result<Next, Failure> {
        let order: objects::Order = objects::parse(response, "order")?;
        let open = self.open_order()?.clone();
        let authorization =
            order.authorizations.unwrap_or_default().into_iter().nth(self.authorized);
        match (order.status, authorization, order.finalize, order.certificate) {
            (State::Invalid, ..) if matches!(self.stage, Stage::Resume(_)) => {
                self.enter(cx, Stage::Create)
            }
            (State::Invalid, ..) => {
                let problem = order.error.unwrap_or_default();
                Err(Failure::rejected(format!("the order is invalid: {problem}")))
            }
            (State::Pending, Some(url), ..) => self.enter(cx, Stage::Authorize(url)),
            (State::Ready, _, Some(url), _) if !matches!(self.stage, Stage::Finalize) => {
                let csr = cx.crypto.csr(&open.key.0, core::slice::from_ref(&self.wanted.name))?;
                self.stage = Stage::Finalize;
                self.session
                    .post(cx, &url, Some(&json!({ "csr": jws::base64(csr) })))
                    .map(Next::Send)
            }
            (State::Valid, _, _, Some(url)) => {
                self.stage = Stage::Download;
                self.session.post(cx, &url, None).map(Next::Send)
            }
            _ => self.poll_later(cx, Stage::Poll(open.url), response),
        }
    }

    fn examine_authorization(
        &mut self,
        cx: &mut Context<'_>,
        url: Url,
        response: &Response,
    ) -> Result<Next, Failure> {
        let authorization: objects::Authorization = objects::parse(response, "authorization")?;
        let mut challenges = authorization.challenges.unwrap_or_default().into_iter();
        match authorization.status {
            State::Valid => {
                self.authorized += 1;
                self.count_poll()?;
                self.enter(cx, Stage::Poll(self.open_order()?.url.clone()))
            }
            State::Invalid => {
                let problem = challenges.find_map(|challenge| challenge.error).unwrap_or_default();
                Err(Failure::rejected(format!("the CA could not validate the name: {problem}")))
            }
            State::Pending if matches!(self.stage, Stage::Authorize(_)) => {
                let kind = if self.wanted.method == Method::Http01 { "http-01" } else { "dns-01" };
                let Some(offer) = challenges.find(|challenge| challenge.kind == kind) else {
                    return Err(Failure::rejected(format!("the CA offers no {kind} challenge")));
                };
                let challenge = self.answer(cx, &offer.token.unwrap_or_default())?;
                self.stage = if offer.status == Some(State::Processing) {
                    Stage::Validate(url)
                } else {
                    Stage::Accept { authorization: url, challenge: offer.url }
                };
                Ok(Next::Publish(challenge))
            }
            State::Pending | State::Ready | State::Processing => {
                self.poll_later(cx, Stage::Validate(url), response)
            }
        }
    }

    /// Computes the answer to a challenge.
    fn answer(&self, cx: &Context<'_>, token: &str) -> Result<Challenge, Failure> {
        // The token is served to anybody, so it must be base64url (RFC 8555, section 8.3).
        let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        if !(1..=TOKEN_MAX).contains(&token.len()) || !token.bytes().all(is_safe) {
            return Err(Failure::rejected("the CA sent an invalid challenge token"));
        }
        let response = jws::key_authorization(cx.crypto, &self.account().key.0, token)?;
        let name = &self.wanted.name;
        Ok(match self.wanted.method {
            Method::Http01 => Challenge::Http { host: name.clone(), token: token.into(), response },
            Method::Dns01 | Method::Dns01Command => Challenge::Dns {
                name: format!("_acme-challenge.{}", name.strip_prefix("*.").unwrap_or(name)),
                value: jws::base64(cx.crypto.sha256(response.as_bytes())),
            },
        })
    }

    fn enter(&mut self, cx: &mut Context<'_>, stage: Stage) -> Result<Next, Failure> {
        self.stage = stage;
        self.proceed(cx)
    }

    /// Enters `stage` after the CA's `Retry-After`, or after an exponential backoff.
    fn poll_later(
        &mut self,
        cx: &Context<'_>,
        stage: Stage,
        response: &Response,
    ) -> Result<Next, Failure> {
        let backoff = POLL_BACKOFF.delay(self.polls);
        self.count_poll()?;
        let retry_after = response.retry_after(cx.now);
        if retry_after > Some(POLL_WAIT_MAX) {
            let failure = Failure::new(Cause::Deferred, "the CA is still processing the order");
            return Err(Failure { retry_after, ..failure });
        }
        self.stage = stage;
        Ok(Next::Sleep(backoff.max(Duration::from_secs(retry_after.unwrap_or(0)))))
    }

    fn count_poll(&mut self) -> Result<(), Failure> {
        self.polls += 1;
        if self.polls > POLLS_MAX {
            return Err(Failure::new(Cause::Deferred, "the CA is still processing the order"));
        }
        Ok(())
    }

    fn open_order(&self) -> Result<&OpenOrder, Failure> {
        debug_assert!(self.open.is_some(), "only the first stage has no order");
        self.open.as_ref().ok_or_else(|| Failure::temporary("the order was not created"))
    }
}
