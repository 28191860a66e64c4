//! Signed requests to a CA: nonces, retries after `badNonce`, and account registration.

use super::crypto::Crypto;
use super::failure::{Cause, Failure};
use super::http::{Request, Response};
use super::jws;
use super::objects::{self, Directory, Problem, State, Url};
use super::options::Options;
use super::store::Account;
use crate::basics::prelude::*;
use serde_json::{Map, Value, json};

/// The number of times that one request is repeated with a new nonce.
const NONCE_RETRIES_MAX: u8 = 10;

/// What a step of an order needs from the manager.
pub(super) struct Context<'a> {
    pub(super) options: &'a Options,
    pub(super) crypto: &'a mut dyn Crypto,
    /// The time in Unix seconds.
    pub(super) now: u64,
}

/// Sends one signed request at a time. The account is registered first if necessary.
pub(super) struct Session {
    directory: Directory,
    account: Account,
    nonce: Option<String>,
    /// The URL and payload of the current request.
    current_request: (Url, String),
    pending_response: PendingResponse,
    nonce_retries: u8,
    account_status: AccountStatus,
}

/// What this session has learned about its account.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AccountStatus {
    Unknown,
    /// The CA has refused a request, so the next request looks up the account.
    Suspect,
    /// The account has been registered or looked up.
    Checked,
}

#[derive(Clone, Copy)]
enum PendingResponse {
    Nonce,
    Account,
    Lookup,
    Call,
}

/// The result of [`Session::receive`].
pub(super) enum Progress {
    /// Another request is necessary.
    Send(Request),
    /// The response belongs to the request that was passed to [`Session::post`].
    Answered,
}

impl Session {
    pub(super) fn new(directory: Directory, account: Account) -> Self {
        Self {
            current_request: (directory.new_order.clone(), String::new()),
            directory,
            account,
            nonce: None,
            pending_response: PendingResponse::Nonce,
            nonce_retries: 0,
            account_status: AccountStatus::Unknown,
        }
    }

    /// Starts a request. Without a payload, it is a POST-as-GET.
    pub(super) fn post(
        &mut self,
        cx: &mut Context<'_>,
        url: &Url,
        payload: Option<&Value>,
    ) -> Result<Request, Failure> {
        self.current_request = (url.clone(), payload.map(Value::to_string).unwrap_or_default());
        self.nonce_retries = 0;
        self.next_request(cx)
    }

    pub(super) fn receive(
        &mut self,
        cx: &mut Context<'_>,
        response: &Response,
    ) -> Result<Progress, Failure> {
        self.nonce = response.header("replay-nonce").map(String::from);
        let problem = if response.is_success() {
            Problem::default()
        } else {
            Problem::from_response(response)
        };
        match (self.pending_response, problem.kind()) {
            (_, "badNonce") if self.nonce_retries < NONCE_RETRIES_MAX => self.nonce_retries += 1,
            // A private CA can lose its database.
            (PendingResponse::Call | PendingResponse::Lookup, "accountDoesNotExist")
                if self.account_status != AccountStatus::Checked =>
            {
                self.account.url = None;
                self.account_status = AccountStatus::Unknown;
            }
            // This error has many causes, and step-ca sends the same text for all of them.
            (PendingResponse::Call, "unauthorized")
                if self.account_status == AccountStatus::Unknown =>
            {
                self.account_status = AccountStatus::Suspect;
            }
            (PendingResponse::Lookup, _) => self.check_account_status(cx, response)?,
            (PendingResponse::Call, _) => return Ok(Progress::Answered),
            (PendingResponse::Nonce | PendingResponse::Account, _) if !response.is_success() => {
                return Err(Failure::from_response(response, false, cx.now));
            }
            (PendingResponse::Nonce, _) if self.nonce.is_none() => {
                return Err(Failure::temporary("the CA sent no nonce"));
            }
            (PendingResponse::Nonce, _) => {}
            (PendingResponse::Account, _) => {
                self.account.url = Some(Url::location(response)?);
                self.account_status = AccountStatus::Checked;
            }
        }
        self.next_request(cx).map(Progress::Send)
    }

    pub(super) const fn directory(&self) -> &Directory {
        &self.directory
    }

    pub(super) const fn account(&self) -> &Account {
        &self.account
    }

    /// Fails if the account is deactivated or revoked (RFC 8555, section 7.3.6).
    fn check_account_status(
        &mut self,
        cx: &Context<'_>,
        response: &Response,
    ) -> Result<(), Failure> {
        let account = objects::parse::<objects::Account>(response, "account");
        if Problem::from_response(response).kind() == "unauthorized"
            || response.is_success()
                && account.is_ok_and(|account| account.status == State::Invalid)
        {
            return Err(Failure::new(Cause::Deactivated, "the CA has deactivated the account"));
        }
        self.account_status = AccountStatus::Checked;
        let failure =
            (!response.is_success()).then(|| Failure::from_response(response, false, cx.now));
        failure.filter(Failure::is_local).map_or(Ok(()), Err)
    }

    fn next_request(&mut self, cx: &mut Context<'_>) -> Result<Request, Failure> {
        let Some(nonce) = self.nonce.take() else {
            self.pending_response = PendingResponse::Nonce;
            return Ok(Request::get(self.directory.new_nonce.as_str()));
        };
        let key = &self.account.key.0;
        let is_suspect = self.account_status == AccountStatus::Suspect;
        let account = self.account.url.as_ref().filter(|_| !is_suspect);
        let (url, header, payload) = if let Some(account) = account {
            self.pending_response = PendingResponse::Call;
            let (url, payload) = &self.current_request;
            let header = json!({ "alg": "ES256", "kid": account, "nonce": nonce, "url": url });
            (url, header, payload.clone())
        } else {
            self.pending_response =
                if is_suspect { PendingResponse::Lookup } else { PendingResponse::Account };
            let payload = if is_suspect {
                json!({ "onlyReturnExisting": true })
            } else {
                self.registration_payload(cx)?
            };
            let url = &self.directory.new_account;
            let jwk = jws::jwk(cx.crypto, key)?;
            let header = json!({ "alg": "ES256", "jwk": jwk, "nonce": nonce, "url": url });
            (url, header, payload.to_string())
        };
        let body = jws::sign(cx.crypto, key, &header, &payload)?;
        Ok(Request::post(url.as_str(), body.to_string()))
    }

    fn registration_payload(&self, cx: &Context<'_>) -> Result<Value, String> {
        let mut payload = Map::new();
        payload.insert("termsOfServiceAgreed".into(), true.into());
        if let Some(email) = &cx.options.email {
            payload.insert("contact".into(), vec![format!("mailto:{email}")].into());
        }
        if let Some(external) = &cx.options.external_account {
            let url = self.directory.new_account.as_str();
            let binding =
                jws::external_account_binding(cx.crypto, &self.account.key.0, external, url)?;
            payload.insert("externalAccountBinding".into(), binding);
        }
        Ok(payload.into())
    }
}
