//! Applies the endpoint rules to a client request (`spec/access.md`).

use super::{Admission, TOKEN_FIELD};
use crate::access::auth::{EndpointPattern, Token};
use crate::access::endpoints::passwords::PasswordCheck;
use crate::access::endpoints::rule::strip_overrides;
use crate::access::endpoints::{
    Authentication, Lookup, Refused, Rule, basic_challenge, basic_credentials, look_up,
};
use crate::access::login::wire;
use crate::access::quotas::Quota;
use crate::basics::reason::Reason;
use crate::cluster::challenges::Verdict;
use crate::interface::host::Port;
use crate::interface::note::Note;
use crate::protocols::head::{Fields, RequestHead, valid_value};
use crate::proxy::answer::{self, Reply};
use crate::routing::{EndpointId, endpoint_by_header, endpoint_by_host};
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use core::fmt::Display;
use core::net::IpAddr;
use http::Method;

/// The result of checking a client's request head against the endpoint rules.
#[derive(Debug)]
pub(in crate::server) struct CheckedRequest {
    /// The endpoint that the request is for.
    pub(in crate::server) endpoint: Result<EndpointId, Reason>,
    /// The credentials that remain to be checked, or the reason why the request is refused.
    pub(in crate::server) credentials: Result<Credentials, Refusal>,
}

/// The credentials that a client presents for an endpoint.
#[derive(Debug)]
pub(in crate::server) enum Credentials {
    /// The endpoint requires no credentials, or the password is known to be correct.
    NotRequired,
    /// A bearer token, which must cover the endpoint.
    Token(Token),
    /// A token that the node does not require, but that can identify a private endpoint's owner.
    Optional(Token),
    /// A password to compare with a hash, and the refusal to send if it does not match.
    Password(Box<PasswordCheck>, Refusal),
    /// The endpoint requires a session, which the exchange has read from the cookie.
    Login(Box<LoginRequired>),
}

/// What applies to a request without a session under a rule with `access: login`.
#[derive(Debug)]
pub(in crate::server) struct LoginRequired {
    /// The token in `Authorization`, which belongs to the service if the request has a session.
    pub(in crate::server) token: Option<Token>,
    pub(in crate::server) refusal: Refusal,
}

/// The reason and details for refusing a client request.
#[derive(Debug)]
pub(in crate::server) struct Refusal {
    pub(in crate::server) reason: Reason,
    /// The pattern of the refusing rule and the client's address, if a rule caused the refusal.
    rule: Option<(EndpointPattern, IpAddr)>,
    /// A response header that describes what would be accepted, such as `WWW-Authenticate`.
    hint: Option<(&'static str, String)>,
    /// Replaces the reason's usual message.
    text: Option<&'static &'static str>,
}

impl Admission {
    /// Returns the node's own response if the request is for the ACME challenge path of a name with
    /// an automatic certificate.
    pub(in crate::server) fn challenge(&self, head: &RequestHead) -> Option<Result<Reply, Reason>> {
        let public = self.settings.public_url.as_ref();
        // A service behind TLS passthrough needs a certificate of its own.
        let is_exempt = |host: &str| self.snapshot.rules.select_passthrough(public, host).is_some();
        Some(match self.snapshot.challenges.as_ref()?.decide(head, is_exempt)? {
            Verdict::Answer(text) => Ok(answer::plain(200, text)),
            Verdict::Refuse => Err(Reason::NotFound),
        })
    }

    /// Determines the endpoint of a request from `peer`, applies its rule and extracts the
    /// credentials.
    ///
    /// `known` is the token that the connection presented last. Basic credentials that are meant
    /// for the node are removed from `head`.
    pub(in crate::server) fn check_request(
        &self,
        head: &mut RequestHead,
        peer: IpAddr,
        known: Option<&Token>,
    ) -> CheckedRequest {
        let named =
            endpoint_by_header(&head.fields).filter(|_| !self.options.ignore_endpoint_header);
        let endpoint = named.unwrap_or_else(|| {
            endpoint_by_host(&self.snapshot.rules.hosts, self.settings.public_url.as_ref(), head)
        });
        let rule = endpoint.as_ref().ok().and_then(|endpoint| self.snapshot.rules.of(endpoint));
        let credentials = match (&endpoint, rule) {
            _ if self.snapshot.registry.is_pending => Err(NOT_READY),
            (Ok(endpoint), _) if self.snapshot.registry.suspends(endpoint) => Err(SUSPENDED),
            // This precedes the rule's checks, because a client repeats the request only after 421.
            (Ok(endpoint), Some(_)) if self.snapshot.rules.passes_through(endpoint) => {
                Err(without_rule(Reason::Misdirected))
            }
            (Ok(endpoint), Some(rule)) => self.by_http_rule(rule, endpoint, head, peer, known),
            (Ok(_), None) | (Err(_), _) => self.by_token(head, known),
        };
        // The node's password must not reach the agent.
        if rule.is_some_and(|rule| matches!(rule.authentication, Authentication::Basic(_))) {
            head.fields.retain(|name, _| !name.eq_ignore_ascii_case(TOKEN_FIELD.as_bytes()));
        }
        CheckedRequest { endpoint, credentials }
    }

    /// Applies the endpoint's rule to a TCP connection, and extracts the credentials from `head`.
    pub(in crate::server) fn check_tcp(
        &self,
        endpoint: &EndpointId,
        head: &mut RequestHead,
        peer: IpAddr,
        known: Option<&Token>,
    ) -> Result<Credentials, Refusal> {
        let rule = self.snapshot.rules.of(endpoint);
        if head.method == Method::CONNECT {
            let wants_password =
                rule.is_some_and(|rule| matches!(rule.authentication, Authentication::Basic(_)));
            use_proxy_credentials(&mut head.fields, wants_password);
        }
        let required = match rule {
            _ if self.snapshot.registry.is_pending => Err(NOT_READY),
            _ if self.snapshot.registry.suspends(endpoint) => Err(SUSPENDED),
            Some(rule) if rule.needs_http() => {
                let client = self.settings.client(peer, &head.fields).unwrap_or(peer);
                let rule = Some((rule.endpoint.clone(), client));
                Err(Refusal { reason: Reason::Forbidden, rule, hint: None, text: None })
            }
            Some(rule) if rule.allow_list().is_some() => {
                self.by_rule(rule, endpoint, head, peer, known).and_then(without_browser)
            }
            Some(rule) => self.by_rule(rule, endpoint, head, peer, known),
            None => self.by_token(head, known),
        }?;
        if matches!(required, Credentials::NotRequired)
            && self.settings.tokens.contains(&Port::Upstream)
            && let Some(Ok(token)) =
                [TOKEN_FIELD, "authorization"].iter().find_map(|it| Token::find(&head.fields, it))
        {
            return Ok(Credentials::Optional(Token::new(token)));
        }
        Ok(required)
    }

    /// Returns whether a rule of the management API applies to the endpoint with this routing key.
    pub(in crate::server) fn has_managed_rule(&self, key: &EndpointId) -> bool {
        let id = key.tcp_name().unwrap_or(key.as_str());
        self.snapshot.registry.rule(id).is_some() && self.snapshot.rules.in_file(id).is_none()
    }

    /// Returns the address whose rate limit a request counts against, or `None` if there is no
    /// per-address rate limit. If a trusted proxy supplies no valid client address, the request
    /// counts against the proxy's address.
    pub(in crate::server) fn rate_limit_key(
        &self,
        fields: &Fields,
        peer: IpAddr,
    ) -> Option<IpAddr> {
        self.settings.quotas.get(Quota::AddressRequests)?;
        Some(self.settings.client(peer, fields).unwrap_or(peer))
    }

    fn by_token(&self, head: &RequestHead, known: Option<&Token>) -> Result<Credentials, Refusal> {
        let token = self.token(Port::Proxy, &head.fields, known).map_err(without_rule)?;
        Ok(token.map_or(Credentials::NotRequired, Credentials::Token))
    }

    /// Applies a rule with the exceptions that only HTTP requests have.
    fn by_http_rule(
        &self,
        rule: &Rule,
        endpoint: &EndpointId,
        head: &mut RequestHead,
        peer: IpAddr,
        known: Option<&Token>,
    ) -> Result<Credentials, Refusal> {
        if rule.allow_list().is_some() {
            // Not even a trusted proxy can name the user of such an endpoint.
            wire::set_forwarded(&mut head.fields, None);
        }
        let is_preflight = rule.admits_preflight(head);
        if (is_preflight || rule.has_public_path(head))
            && rule.check_client(self.settings.client(peer, &head.fields)).is_ok()
            && rule.check_request(head, Some(&head.method).filter(|_| !is_preflight)).is_ok()
        {
            strip_overrides(&mut head.fields);
            // Browsers also send the node's password to public paths.
            if let Authentication::Basic(users) = &rule.authentication
                && let Some(text) = basic_credentials(&head.fields, "authorization")
                && !matches!(look_up(users, &text, &rule.endpoint), Lookup::Rejected)
            {
                head.fields.retain(|name, _| !name.eq_ignore_ascii_case(b"authorization"));
            }
            return Ok(Credentials::NotRequired);
        }
        self.by_rule(rule, endpoint, head, peer, known)
    }

    fn by_rule(
        &self,
        rule: &Rule,
        endpoint: &EndpointId,
        head: &mut RequestHead,
        peer: IpAddr,
        known: Option<&Token>,
    ) -> Result<Credentials, Refusal> {
        let client = self.settings.client(peer, &head.fields);
        let refusal = |(reason, hint): Refused| {
            let rule = Some((rule.endpoint.clone(), client.unwrap_or(peer)));
            Refusal { reason, rule, hint, text: None }
        };
        rule.check_client(client).map_err(refusal)?;
        rule.check_request(head, Some(&head.method)).map_err(refusal)?;
        if rule.needs_http() {
            strip_overrides(&mut head.fields);
        }
        match &rule.authentication {
            Authentication::Public => Ok(Credentials::NotRequired),
            Authentication::Token => self.by_token(head, known),
            Authentication::Link(_) => Err(refusal((Reason::Forbidden, None))),
            // A port that requires no tokens cannot verify any.
            Authentication::Login(_) => {
                Ok(match self.token(Port::Proxy, &head.fields, known).ok().flatten() {
                    Some(token) if head.fields.get(TOKEN_FIELD).is_some() => {
                        Credentials::Token(token)
                    }
                    token => {
                        let refusal = refusal((Reason::Unauthenticated, None));
                        Credentials::Login(Box::new(LoginRequired { token, refusal }))
                    }
                })
            }
            Authentication::Basic(users) => {
                let is_own = head.fields.get(TOKEN_FIELD).is_some();
                let text = basic_credentials(
                    &head.fields,
                    if is_own { TOKEN_FIELD } else { "authorization" },
                );
                if !is_own {
                    head.fields.retain(|name, _| !name.eq_ignore_ascii_case(b"authorization"));
                }
                let refusal = refusal(basic_challenge(endpoint.as_str()));
                match text.map(|text| look_up(users, &text, &rule.endpoint)) {
                    Some(Lookup::Accepted) => Ok(Credentials::NotRequired),
                    Some(Lookup::Check(check)) => Ok(Credentials::Password(check, refusal)),
                    Some(Lookup::Rejected) | None => Err(refusal),
                }
            }
        }
    }
}

impl Refusal {
    /// Replaces the reason. A different reason also removes the extra header.
    pub(in crate::server) fn set_reason(&mut self, reason: Reason) {
        if core::mem::replace(&mut self.reason, reason) != reason {
            self.hint = None;
        }
    }

    /// Returns the message for the error response. A 401 names the kind of credentials to present.
    pub(in crate::server) fn message(&self) -> &dyn Display {
        if let Some(text) = self.text {
            return text;
        }
        // The only 401 with a header of its own is the HTTP Basic challenge.
        if self.reason == Reason::Unauthenticated && self.hint.is_some() {
            return &answer::PASSWORD_REQUIRED;
        }
        answer::message(&self.reason)
    }

    /// Adds the refusal's extra header, if any, to the error response.
    pub(in crate::server) fn hint(&self, fields: &mut Fields) {
        if let Some((name, value)) = &self.hint {
            fields.set(name.as_bytes(), value.as_bytes());
        }
    }

    /// Returns the name of the refusing rule, for the request log.
    pub(in crate::server) fn rule_name(&self) -> Option<String> {
        self.rule.as_ref().map(|(rule, _)| format!("rule {}", rule.as_str()))
    }

    /// Returns the event to log, if a rule caused the refusal.
    pub(in crate::server) fn note(self, endpoint: &EndpointId) -> Option<Note> {
        let (rule, client) = self.rule?;
        let (endpoint, rule) = (endpoint.as_str().into(), rule.as_str().into());
        Some(Note::Denied { endpoint, rule, client, reason: self.reason, suppressed: 0 })
    }
}

/// Makes `Proxy-Authorization` the header that authenticates the client. Most CONNECT clients
/// support only the Basic scheme, so its password is the token unless the rule `wants_password`.
fn use_proxy_credentials(fields: &mut Fields, wants_password: bool) {
    const NAME: &str = "proxy-authorization";
    let Some(value) = fields.get(NAME) else { return };
    let basic = basic_credentials(fields, NAME).filter(|_| !wants_password);
    let password = basic.as_ref().and_then(|text| text.splitn(2, |byte| *byte == b':').nth(1));
    let value = password.map_or_else(|| value.to_vec(), |token| [b"Bearer ", token].concat());
    // A repeated header or a malformed token is invalid, like an empty value.
    let is_valid = fields.all(NAME).nth(1).is_none() && valid_value(&value);
    fields.set(TOKEN_FIELD.as_bytes(), if is_valid { value.trim_ascii() } else { b"" });
}

/// Leaves only the token to a connection that cannot have a session.
fn without_browser(credentials: Credentials) -> Result<Credentials, Refusal> {
    let Credentials::Login(required) = credentials else { return Ok(credentials) };
    let LoginRequired { token, refusal } = *required;
    token.map(Credentials::Token).ok_or(refusal)
}

/// Creates a refusal that no endpoint rule caused.
const fn without_rule(reason: Reason) -> Refusal {
    Refusal { reason, rule: None, hint: None, text: None }
}

const NOT_READY: Refusal = Refusal {
    reason: Reason::Overloaded,
    rule: None,
    hint: None,
    text: Some(&"this node has not received the cluster's access rules yet; retry the request"),
};
const SUSPENDED: Refusal = Refusal {
    reason: Reason::Forbidden,
    rule: None,
    hint: None,
    text: Some(&"the server's operator has suspended this endpoint"),
};
