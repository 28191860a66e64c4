//! The steps of a login: the authorization code flow with PKCE, and a ticket that carries its
//! result from the callback's host to the endpoint's host.

use super::keys::random;
use super::session::{AgentGroups, Session};
use super::site::Site;
use super::target::ReturnTarget;
use super::{CodeExchange, Error, LoginEvent, Settings};
use crate::access::auth::index::Index;
use crate::access::login::cookie::Cookie;
use crate::access::login::{AllowList, Identity, query};
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::basics::seed::Rng;
use crate::basics::varint::{self, Cursor};
use crate::protocols::head::{Fields, RequestHead};
use crate::proxy::error_page::is_cross_site_frame;
use crate::proxy::local_response::{self, Reply};
use crate::routing::{PublicUrl, host_of};
use data_encoding::BASE64URL_NOPAD;
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use subtle::ConstantTimeEq as _;

/// Performs one step of a login.
pub(crate) struct Flow<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) public_url: &'a PublicUrl,
    /// The current time, in Unix seconds.
    pub(crate) now: u64,
    pub(crate) rng: &'a mut Rng,
    /// What the step reports to the log.
    pub(crate) log_event: Option<LoginEvent>,
}

/// A browser that needs a login.
#[derive(Clone, Debug)]
pub(crate) struct LoginRequest {
    site: Site,
    return_target: ReturnTarget,
    cookie_blocker: Option<CookieBlocker>,
    /// The browser's binding, which the logins in all its tabs share.
    binding: Option<BrowserBinding>,
    pub(crate) groups: AgentGroups,
    /// Whether the provider should offer a choice of accounts.
    pub(crate) prompts_for_account: bool,
}

/// Why the browser would not return a binding cookie that is set now.
#[derive(Clone, Copy, Debug)]
enum CookieBlocker {
    /// Browsers keep separate cookies for a host name with a trailing dot.
    TrailingDot,
    CrossSiteFrame,
}

/// The content of the `state` parameter.
pub(crate) struct Attempt {
    pub(crate) site: Site,
    return_target: ReturnTarget,
    binding: BrowserBinding,
    groups: AgentGroups,
    started: u64,
    pkce_verifier: [u8; 32],
    nonce: [u8; 16],
}

/// The value of the binding cookie.
pub(crate) type BrowserBinding = [u8; 16];

/// The node's response to a step.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub(crate) reply: Result<Reply, Error>,
    /// The URL at which the user can start again after an error.
    pub(crate) retry_url: Option<String>,
    /// The user's name for the access log, once it is known.
    pub(crate) user: Option<String>,
}

impl Flow<'_> {
    /// Redirects a browser to the provider.
    pub(crate) fn start(&mut self, start: LoginRequest) -> Outcome {
        let Some(provider) = &self.settings.provider else {
            return Err(Error::ProviderUnavailable).into();
        };
        let LoginRequest {
            site,
            return_target: target,
            cookie_blocker,
            binding,
            groups,
            prompts_for_account,
        } = start;
        match cookie_blocker {
            Some(CookieBlocker::TrailingDot) if prompts_for_account => {
                return Ok(redirect(&target.login_url(&site.origin))).into();
            }
            Some(CookieBlocker::TrailingDot) => return Ok(redirect(&target.url(&site))).into(),
            Some(CookieBlocker::CrossSiteFrame) => {
                return Outcome::failure(Error::InsideFrame, &site, &target);
            }
            None => {}
        }
        let binding = binding.unwrap_or_else(|| random(self.rng));
        let pkce_verifier = random(self.rng);
        let nonce = random(self.rng);
        let attempt = Attempt {
            site,
            return_target: target,
            binding,
            groups,
            started: self.now,
            pkce_verifier,
            nonce,
        };
        let challenge = (self.settings.sha256)(BASE64URL_NOPAD.encode(&pkce_verifier).as_bytes());
        let [challenge, nonce, binding] =
            [&challenge[..], &nonce, &binding].map(|bytes| BASE64URL_NOPAD.encode(bytes));
        let state = self.settings.keys.seal(self.rng, STATE_PURPOSE, &attempt.encode());
        let callback = callback_url(self.public_url);
        let prompt = provider.account_prompt.as_deref().filter(|_| prompts_for_account);
        let parameters = [
            ("response_type", "code"),
            ("client_id", &self.settings.client_id),
            ("redirect_uri", &callback),
            ("scope", &provider.scope),
            ("state", &state),
            ("nonce", &nonce),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];
        let query =
            query::encode(parameters.into_iter().chain(prompt.map(|value| ("prompt", value))));
        let url = &provider.authorization_endpoint;
        let mut reply =
            redirect(&format!("{url}{}{query}", if url.contains('?') { '&' } else { '?' }));
        // The cookie outlives the attempt, so that a late attempt starts again instead of failing.
        let seconds = 2 * ATTEMPT_LIFETIME_SECONDS;
        Cookie::BrowserBinding.set(
            &mut reply.0.fields,
            attempt.site.is_secure(),
            &binding,
            seconds,
        );
        Ok(reply).into()
    }

    /// Checks the provider's redirect, and returns the code to redeem, or else the response.
    pub(crate) fn handle_callback(
        &mut self,
        query: &[u8],
        (worker, id): (WorkerId, u64),
    ) -> Result<(Attempt, CodeExchange), Box<Outcome>> {
        let state = query::single_value(query, "state");
        let opened =
            state.and_then(|state| self.settings.keys.open(STATE_PURPOSE, state.as_bytes()));
        let attempt = opened.and_then(|(_, bytes)| Attempt::decode(&mut Cursor::new(&bytes)));
        let attempt = attempt.ok_or_else(|| Outcome::from(Err(Error::InvalidState)))?;
        if let Some(mut code) = query::all_values(query, "error").next() {
            self.log_event = Some(LoginEvent::provider_refused(query));
            // Anyone can choose this text, so it must not be able to hold a message.
            if code.len() > 40
                || !code.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
            {
                code = "unknown error".into();
            }
            return Err(attempt.fail(Error::Refused(code)).into());
        }
        if self.now.saturating_sub(attempt.started) > ATTEMPT_LIFETIME_SECONDS {
            let again = redirect(&attempt.return_target.url(&attempt.site));
            return Err(Box::new(Ok(again).into()));
        }
        let has_one_issuer = query::all_values(query, "iss").nth(1).is_none();
        let code =
            query::single_value(query, "code").filter(|code| !code.is_empty() && has_one_issuer);
        let Some(code) = code else { return Err(attempt.fail(Error::InvalidState).into()) };
        let redemption = CodeExchange {
            worker,
            id,
            code,
            issuer: query::single_value(query, "iss"),
            pkce_verifier: BASE64URL_NOPAD.encode(&attempt.pkce_verifier),
            nonce: BASE64URL_NOPAD.encode(&attempt.nonce),
            redirect_uri: callback_url(self.public_url),
        };
        Ok((attempt, redemption))
    }

    /// Redirects the browser to the endpoint's host with a ticket. `rule` is the endpoint's list.
    pub(crate) fn issue_ticket(
        &mut self,
        attempt: Attempt,
        user: Identity,
        rule: Option<&AllowList>,
    ) -> Outcome {
        let Some(session) = Session::new(user.clone(), self.now, rule, &attempt.groups) else {
            self.log_event = Some(LoginEvent::NameTooLong);
            return attempt.fail(Error::InvalidResponse);
        };
        self.log_event =
            session.user.are_groups_truncated.then(|| LoginEvent::GroupsDropped(user.into()));
        let mut bytes = attempt.binding.to_vec();
        attempt.return_target.encode(&mut bytes);
        session.encode(&mut bytes);
        let ticket = self.settings.keys.seal(
            self.rng,
            &attempt.site.associated_data(TICKET_PURPOSE),
            &bytes,
        );
        let reply = redirect(&format!("{}{FINISH_PATH}?ticket={ticket}", attempt.site.origin));
        Outcome { user: Some(session.user.name().into()), ..Ok(reply).into() }
    }

    /// Exchanges a ticket for the session cookie, if the browser is the one that started the login.
    pub(crate) fn redeem_ticket(
        &mut self,
        site: &Site,
        query: &[u8],
        bindings: &[BrowserBinding],
        revocations: &Index,
    ) -> Outcome {
        let Some((binding, target, session)) = self.decrypt_ticket(site, query) else {
            return Err(Error::InvalidState).into();
        };
        let mut reply = redirect(&target.url(site));
        if bindings.is_empty() {
            return Outcome::failure(Error::MissingCookie, site, &target);
        }
        if !bindings.iter().any(|other| bool::from(other[..].ct_eq(&binding[..]))) {
            // Tabs that start at once each get a binding, and the browser keeps only the last one.
            // The others start again, and then share it.
            return Ok(reply).into();
        }
        let reply = if self.now.abs_diff(session.issued()) > TICKET_LIFETIME_SECONDS {
            Err(Error::TicketExpired)
        } else if session.is_revoked(revocations, site, &self.settings.issuer, self.now) {
            Err(Error::SessionEnded)
        } else {
            session.set_cookie(&mut reply.0.fields, site, self.settings, self.rng);
            Ok(reply)
        };
        Outcome {
            user: Some(session.user.name().into()),
            retry_url: Some(target.login_url("")),
            ..reply.into()
        }
    }

    fn decrypt_ticket(
        &self,
        site: &Site,
        query: &[u8],
    ) -> Option<(BrowserBinding, ReturnTarget, Session)> {
        let ticket = query::single_value(query, "ticket")?;
        let (_, bytes) =
            self.settings.keys.open(&site.associated_data(TICKET_PURPOSE), ticket.as_bytes())?;
        let from = &mut Cursor::new(&bytes);
        Some((from.read_array().ok()?, ReturnTarget::decode(from)?, Session::decode(from)?))
    }
}

impl LoginRequest {
    /// Describes a login after which the browser returns to `target`.
    pub(crate) fn new(site: Site, target: ReturnTarget, head: &RequestHead) -> Self {
        let binding = read_binding_cookies(&head.fields, &site).first().copied();
        let host = host_of(head).ok().and_then(|host| host.split(|byte| *byte == b':').next());
        let cookie_blocker = if host.is_some_and(|name| name.ends_with(b".")) {
            Some(CookieBlocker::TrailingDot)
        } else {
            // The site's own frames also count as cross-site once they return from the provider.
            (binding.is_none() && is_cross_site_frame(&head.fields))
                .then_some(CookieBlocker::CrossSiteFrame)
        };
        let groups = AgentGroups::default();
        Self {
            site,
            return_target: target,
            cookie_blocker,
            binding,
            groups,
            prompts_for_account: false,
        }
    }
}

impl Outcome {
    fn failure(error: Error, site: &Site, target: &ReturnTarget) -> Self {
        Self { retry_url: Some(target.login_url(&site.origin)), ..Err(error).into() }
    }
}

impl Attempt {
    /// Ends the attempt on the callback's host.
    pub(crate) fn fail(self, error: Error) -> Outcome {
        Outcome::failure(error, &self.site, &self.return_target)
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = [&self.binding[..], &self.pkce_verifier, &self.nonce].concat();
        varint::put(&mut out, self.started);
        self.site.encode(&mut out);
        self.return_target.encode(&mut out);
        varint::put_length_prefixed(&mut out, &self.groups.0);
        out
    }

    fn decode(from: &mut Cursor<'_>) -> Option<Self> {
        Some(Self {
            binding: from.read_array().ok()?,
            pkce_verifier: from.read_array().ok()?,
            nonce: from.read_array().ok()?,
            started: from.read_varint().ok()?,
            site: Site::decode(from)?,
            return_target: ReturnTarget::decode(from)?,
            groups: AgentGroups(from.read_length_prefixed().ok()?.to_vec()),
        })
    }
}

/// Omits the secrets.
impl core::fmt::Debug for Attempt {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_tuple("Attempt").field(&self.site).finish_non_exhaustive()
    }
}

impl From<Result<Reply, Error>> for Outcome {
    fn from(reply: Result<Reply, Error>) -> Self {
        Self { reply, retry_url: None, user: None }
    }
}

/// Makes the URL of a login keep the account with which the user is logged in at the provider.
pub(crate) fn with_current_account(login_url: &str) -> String {
    format!("{login_url}{}account=current", if login_url.contains('?') { '&' } else { '?' })
}

/// Returns whether the query of a login's URL is from [`with_current_account`].
pub(crate) fn keeps_account(query: &[u8]) -> bool {
    query::single_value(query, "account").is_some_and(|value| value == "current")
}

/// Returns the URL that the operator registers at the provider.
pub fn callback_url(public: &PublicUrl) -> String {
    public.origin(public.bare_host()) + CALLBACK_PATH
}

/// Returns the well-formed bindings in a request's cookies.
pub(crate) fn read_binding_cookies(fields: &Fields, site: &Site) -> Vec<BrowserBinding> {
    let decode = |text| BrowserBinding::try_from(BASE64URL_NOPAD.decode(text).ok()?).ok();
    Cookie::BrowserBinding.values(fields, site.is_secure()).filter_map(decode).collect()
}

/// Deletes the cookies of a site. A redirect would log the user in again at once.
pub(crate) fn log_out(site: &Site, target: &ReturnTarget) -> Reply {
    let page = include_str!("logged_out.html").replace(LOGIN_PATH, &target.login_url(""));
    let mut reply = local_response::ok(b"text/html; charset=utf-8", page.as_bytes());
    reply.0.fields.push(b"cache-control", b"no-store");
    // curl 7.88 applies only the last deletion in a response.
    for cookie in [Cookie::BrowserBinding, Cookie::Session] {
        cookie.set(&mut reply.0.fields, site.is_secure(), "", 0);
    }
    reply
}

fn redirect(url: &str) -> Reply {
    let mut reply = local_response::redirect(302, percent_encode_url(url.as_bytes()).as_bytes());
    reply.0.fields.push(b"cache-control", b"no-store");
    reply
}

/// Percent-encodes the bytes that cannot appear in a URL.
pub(super) fn percent_encode_url(text: &[u8]) -> String {
    const INVISIBLE: &AsciiSet = &CONTROLS.add(b' ');
    percent_encode(text, INVISIBLE).collect()
}

/// The path that starts a login with a choice of accounts. The next two paths start with it.
pub(crate) const LOGIN_PATH: &str = "/pico/v1/login";
pub(crate) const CALLBACK_PATH: &str = "/pico/v1/login/callback";
pub(crate) const FINISH_PATH: &str = "/pico/v1/login/finish";
pub(crate) const LOGOUT_PATH: &str = "/pico/v1/logout";

/// The purposes in the associated data. A new format needs a new purpose.
const STATE_PURPOSE: &str = "state-1";
const TICKET_PURPOSE: &str = "ticket-1";
/// How long a user can take at the provider.
const ATTEMPT_LIFETIME_SECONDS: u64 = 3_600;
/// How long a ticket is valid. This covers one redirect, and the skew between two nodes' clocks.
const TICKET_LIFETIME_SECONDS: u64 = 60;
