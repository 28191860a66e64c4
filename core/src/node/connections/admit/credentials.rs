//! Extracts the credentials that a client must present for an endpoint (`spec/access.md`).

use super::{Admission, Refusal, TOKEN_HEADER, find_token};
use crate::access::auth::{Token, verifies_client_tokens};
use crate::access::endpoints::passwords::PasswordCheck;
use crate::access::endpoints::rule::strip_override_headers;
use crate::access::endpoints::users::PresentedPassword;
use crate::access::endpoints::{
    Authentication, EffectiveRule, basic_challenge, basic_credentials, find_password,
};
use crate::access::login::wire;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::Port;
use crate::protocols::bearer::is_api_key;
use crate::protocols::head::{Fields, RequestHead, valid_value};
use crate::routing::EndpointId;
use http::Method;

/// The credentials of a request that remain to be checked.
#[derive(Debug)]
pub(in crate::node) enum Credentials {
    /// The request needs no credentials.
    NotRequired,
    /// The request is a CORS preflight that needs no credentials.
    Preflight,
    /// A bearer token, which must cover the endpoint.
    Token(Token),
    /// A token that the node does not require, but that can identify a private endpoint's owner.
    OptionalToken(Token),
    /// A token that must cover the endpoint, and with which its owner may also run agents.
    AgentOrClientToken(Token),
    /// A password, which is correct unless it remains to be compared with a hash.
    Password(PresentedPassword, Option<Box<PasswordCheck>>),
    /// The request needs a session or else this token from `Authorization`, which belongs to the
    /// service if the request has a session.
    Login(Option<Token>),
}

impl Admission {
    /// Extracts the credentials of an HTTP request, and removes the passwords that are meant for the
    /// node. `known` is the token that the connection presented last.
    pub(in crate::node) fn http_credentials(
        &self,
        rule: Option<&EffectiveRule<'_>>,
        endpoint: &EndpointId,
        head: &mut RequestHead,
        known: Option<&Token>,
    ) -> Result<Credentials, Refusal> {
        let Some(effective) = rule else { return self.port_credentials(&head.fields, known) };
        let rule = effective.authenticating_rule();
        let rules = || effective.rules_for_other_paths().chain([rule]);
        if rules().any(|rule| rule.allow_list().is_some()) {
            // Not even a trusted proxy can name the user of such an endpoint.
            wire::set_forwarded_identity(&mut head.fields, None);
        }
        let is_preflight = effective.admits_preflight(head);
        let credentials = if is_preflight || effective.has_public_path(head) {
            strip_override_headers(&mut head.fields);
            rule.strip_credentials(&mut head.fields);
            Ok(if is_preflight { Credentials::Preflight } else { Credentials::NotRequired })
        } else {
            self.rule_credentials(effective, endpoint, &mut head.fields, known)
        };
        for other in effective.rules_for_other_paths() {
            strip_override_headers(&mut head.fields);
            other.strip_credentials(&mut head.fields);
        }
        // The node's password must not reach the agent.
        if rules().any(|rule| matches!(rule.authentication, Authentication::Basic(_))) {
            head.fields.retain(|name, _| !name.eq_ignore_ascii_case(TOKEN_HEADER.as_bytes()));
        }
        credentials
    }

    /// Extracts the credentials of a TCP connection, which has no session and is never exempt.
    /// `needs_token` is whether it needs a token that neither the rule nor the port requires.
    pub(in crate::node) fn tcp_credentials(
        &self,
        rule: Option<&EffectiveRule<'_>>,
        endpoint: &EndpointId,
        head: &mut RequestHead,
        known: Option<&Token>,
        needs_token: bool,
    ) -> Result<Credentials, Refusal> {
        let fields = &mut head.fields;
        if head.method == Method::CONNECT {
            let wants_password =
                rule.is_some_and(|rule| matches!(rule.authentication(), Authentication::Basic(_)));
            use_proxy_credentials(fields, wants_password);
        }
        if needs_token {
            if !self.config.token_ports.contains(&Port::Upstream) {
                return Err(Refusal::Token(Reason::Unauthenticated));
            }
            let token = find_token(Port::Proxy, fields, known);
            return token.map(Credentials::AgentOrClientToken).map_err(Refusal::Token);
        }
        let required = match rule {
            Some(rule) => self.rule_credentials(rule, endpoint, fields, known)?,
            None => self.port_credentials(fields, known)?,
        };
        if let Credentials::Login(token) = required {
            return token
                .map(Credentials::Token)
                .ok_or(Refusal::ByRule((Reason::Unauthenticated, None)));
        }
        if matches!(required, Credentials::NotRequired)
            && self.config.token_ports.contains(&Port::Upstream)
            && let Some(Ok(token)) =
                [TOKEN_HEADER, AUTHORIZATION].iter().find_map(|header| Token::find(fields, header))
        {
            return Ok(Credentials::OptionalToken(Token::new(token)));
        }
        Ok(required)
    }

    fn port_credentials(
        &self,
        fields: &Fields,
        known: Option<&Token>,
    ) -> Result<Credentials, Refusal> {
        let token = self.extract_token(Port::Proxy, fields, known).map_err(Refusal::Token)?;
        Ok(token.map_or(Credentials::NotRequired, Credentials::Token))
    }

    /// Returns the token that a rule requires, whether or not the proxy port does.
    fn client_token(&self, fields: &Fields, known: Option<&Token>) -> Result<Token, Reason> {
        if !verifies_client_tokens(&self.config.token_ports) {
            return Err(Reason::Unauthenticated);
        }
        find_token(Port::Proxy, fields, known)
    }

    fn rule_credentials(
        &self,
        rule: &EffectiveRule<'_>,
        endpoint: &EndpointId,
        fields: &mut Fields,
        known: Option<&Token>,
    ) -> Result<Credentials, Refusal> {
        match rule.authentication() {
            Authentication::Public => Ok(Credentials::NotRequired),
            Authentication::Token if !rule.states_access() => self.port_credentials(fields, known),
            Authentication::Login(list) if list.has_accounts() => {
                // Beside a session, an API key is meant for the agent, like Basic credentials.
                let overrides_session = |token: &Token| {
                    fields.get(TOKEN_HEADER).is_some() && !is_api_key(token.as_bytes())
                };
                Ok(match self.client_token(fields, known).ok() {
                    Some(token) if overrides_session(&token) => Credentials::Token(token),
                    token => Credentials::Login(token),
                })
            }
            Authentication::Token | Authentication::Login(_) => {
                self.client_token(fields, known).map(Credentials::Token).map_err(Refusal::Token)
            }
            Authentication::Basic(users) => {
                let pattern = &rule.authenticating_rule().endpoint;
                let look_up = |text| PresentedPassword::look_up(users, text, pattern);
                match take_password(fields).and_then(look_up) {
                    Some((password, check)) => Ok(Credentials::Password(password, check)),
                    None => Err(Refusal::ByRule(basic_challenge(endpoint.as_str()))),
                }
            }
            Authentication::Link(_) => Err(Refusal::ByRule((Reason::Forbidden, None))),
        }
    }
}

/// Returns `user:password`, and removes `Authorization` unless it is meant for the service.
fn take_password(fields: &mut Fields) -> Option<Vec<u8>> {
    let is_own = fields.get(TOKEN_HEADER).is_some();
    let text = find_password(fields, if is_own { TOKEN_HEADER } else { AUTHORIZATION });
    if !is_own {
        fields.retain(|name, _| !name.eq_ignore_ascii_case(AUTHORIZATION.as_bytes()));
    }
    text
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
    fields.set(TOKEN_HEADER.as_bytes(), if is_valid { value.trim_ascii() } else { b"" });
}

const AUTHORIZATION: &str = "authorization";
