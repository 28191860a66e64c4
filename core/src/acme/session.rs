//! Signed requests to a CA: nonces, retries after `badNonce`, and account registration.

use super::crypto::Crypto;
use super::failure::Failure;
use super::http::{Request, Response};
use super::jws;
use super::objects::{Directory, Problem, Url};
use super::options::Options;
use super::store::Account;
use alloc::string::{String, ToString as _};
use alloc::{format, vec};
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
    call: (Url, String),
    awaited: Awaited,
    nonce_retries: u8,
    has_registered: bool,
}

#[derive(Clone, Copy)]
enum Awaited {
    Nonce,
    Account,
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
            call: (directory.new_order.clone(), String::new()),
            directory,
            account,
            nonce: None,
            awaited: Awaited::Nonce,
            nonce_retries: 0,
            has_registered: false,
        }
    }

    /// Starts a request. Without a payload, it is a POST-as-GET.
    pub(super) fn post(
        &mut self,
        cx: &mut Context<'_>,
        url: &Url,
        payload: Option<&Value>,
    ) -> Result<Request, Failure> {
        self.call = (url.clone(), payload.map(Value::to_string).unwrap_or_default());
        self.nonce_retries = 0;
        self.next_request(cx)
    }

    pub(super) fn receive(
        &mut self,
        cx: &mut Context<'_>,
        response: &Response,
    ) -> Result<Progress, Failure> {
        self.nonce = response.header("replay-nonce").map(String::from);
        let problem =
            if response.is_success() { Problem::default() } else { Problem::of(response) };
        match (self.awaited, problem.kind()) {
            (_, "badNonce") if self.nonce_retries < NONCE_RETRIES_MAX => self.nonce_retries += 1,
            // A private CA can lose its database.
            (Awaited::Call, "accountDoesNotExist") if !self.has_registered => {
                self.account.url = None;
            }
            (Awaited::Call, _) => return Ok(Progress::Answered),
            (Awaited::Nonce | Awaited::Account, _) if !response.is_success() => {
                return Err(Failure::of(response, false, cx.now));
            }
            (Awaited::Nonce, _) if self.nonce.is_none() => {
                return Err(Failure::temporary("the CA sent no nonce"));
            }
            (Awaited::Nonce, _) => {}
            (Awaited::Account, _) => {
                self.account.url = Some(Url::location(response)?);
                self.has_registered = true;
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

    fn next_request(&mut self, cx: &mut Context<'_>) -> Result<Request, Failure> {
        let Some(nonce) = self.nonce.take() else {
            self.awaited = Awaited::Nonce;
            return Ok(Request::get(self.directory.new_nonce.as_str()));
        };
        let key = &self.account.key.0;
        let (url, header, payload) = if let Some(account) = &self.account.url {
            self.awaited = Awaited::Call;
            let (url, payload) = &self.call;
            let header = json!({ "alg": "ES256", "kid": account, "nonce": nonce, "url": url });
            (url, header, payload.clone())
        } else {
            self.awaited = Awaited::Account;
            let (url, jwk) = (&self.directory.new_account, jws::jwk(cx.crypto, key)?);
            let header = json!({ "alg": "ES256", "jwk": jwk, "nonce": nonce, "url": url });
            (url, header, self.registration(cx)?.to_string())
        };
        let body = jws::sign(cx.crypto, key, &header, &payload)?;
        Ok(Request::post(url.as_str(), body.to_string()))
    }

    fn registration(&self, cx: &Context<'_>) -> Result<Value, String> {
        let mut payload = Map::new();
        payload.insert("termsOfServiceAgreed".into(), true.into());
        if let Some(email) = &cx.options.email {
            payload.insert("contact".into(), vec![format!("mailto:{email}")].into());
        }
        if let Some(external) = &cx.options.external_account {
            let url = self.directory.new_account.as_str();
            let binding = jws::bind(cx.crypto, &self.account.key.0, external, url)?;
            payload.insert("externalAccountBinding".into(), binding);
        }
        Ok(payload.into())
    }
}
