//! Access rules that the agent enforces in addition to those of the node (`spec/access.md`).

use super::link::{self, PresentedSecret};
use crate::access::endpoints::admitted::Proof;
use crate::access::endpoints::forwarded::ForwardedAddresses;
use crate::access::endpoints::passwords::PasswordCheck;
use crate::access::endpoints::rule::strip_override_headers;
use crate::access::endpoints::users::PresentedPassword;
use crate::access::endpoints::{
    Authentication, Rule, RuleRejection, Users, basic_challenge, find_password,
};
use crate::access::login::{AllowList, Identity, cookie, wire};
use crate::agent::listeners::Listener;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::unix_time::UnixTime;
use crate::interface::log_event::Refuser;
use crate::protocols::head::{RequestHead, ResponseHead, to_string_lossy};
use crate::protocols::http1::rules;
use crate::proxy::local_response;
use crate::proxy::local_response::Reply;
use http::Method;

/// How a request has passed the access checks.
#[derive(Default)]
pub(super) struct Admitted {
    /// The password check on which the request still depends, if any.
    pub(super) pending_password_check: Option<Box<PasswordCheck>>,
    pub(super) proof: Option<Box<Proof>>,
}

/// Why a request does not reach the service.
pub(super) enum Denial {
    Rule(RuleRejection),
    /// The agent sends this response, which is an error if it has a reason.
    Reply(Box<Reply>, Option<Reason>),
}

impl Denial {
    /// Names the key of the listener's rule that has refused a request, for the log.
    #[cold]
    pub(super) fn describe(&self, listener: &Listener, head: &RequestHead) -> Option<Refuser> {
        let rule = listener.access_rule.as_deref()?;
        let key = match self {
            Self::Rule((Reason::Forbidden, _)) => {
                let client = rules::client_ip(&head.fields);
                if rule.check_client_address(client).is_ok()
                    && rule.allows_forwarded(&ForwardedAddresses::from_node(&head.fields))
                {
                    return None;
                }
                rule.address_key(client)
            }
            Self::Rule((Reason::NotFound, _)) => "paths",
            Self::Rule((Reason::MethodNotAllowed, _)) => "methods",
            Self::Rule((Reason::Unauthenticated, _)) | Self::Reply(_, Some(_)) => {
                rule.credentials_key()
            }
            Self::Rule(_) | Self::Reply(_, None) => return None,
        };
        Some(Refuser::with_key("access", key))
    }
}

impl From<RuleRejection> for Denial {
    fn from(refused: RuleRejection) -> Self {
        Self::Rule(refused)
    }
}

/// Checks a new call against the declaration and the rule of its listener.
pub(super) fn admit_call(
    listener: &Listener,
    needs_declaration: bool,
    head: &mut RequestHead,
    end: bool,
    now: Option<UnixTime>,
) -> Result<Admitted, Denial> {
    // The tunnel was registered before a reload withdrew the declaration.
    if needs_declaration && !listener.is_declared {
        let refusal = (crate::protocols::checked::build_refusal(), BytesMut::new());
        return Err(Denial::Reply(Box::new(refusal), Some(Reason::Forbidden)));
    }
    listener
        .access_rule
        .as_ref()
        .map_or(Ok(Admitted::default()), |rule| admit(rule, head, end, now))
}

/// Checks a request from a node against a listener's rule, and strips the credentials that are meant
/// for the agent. `end` is set if the request has no body.
pub(super) fn admit(
    rule: &Rule,
    head: &mut RequestHead,
    end: bool,
    now: Option<UnixTime>,
) -> Result<Admitted, Denial> {
    let presented = rule.private_link().map(|link| (link, link::take_secrets(link, head)));
    let is_tcp = || crate::protocols::tcp::call::is_tcp_or_udp_request(head);
    let is_unprotected = rule.protected_paths.excludes(head) && !is_tcp();
    let skips_allowlist = is_unprotected || rule.has_open_path(head) && !is_tcp();
    let client = rules::client_ip(&head.fields);
    if !skips_allowlist || rule.denies_address(client) {
        rule.check_client_address(client)?;
    }
    if !skips_allowlist && !rule.allows_forwarded(&ForwardedAddresses::from_node(&head.fields)) {
        return Err((Reason::Forbidden, None).into());
    }
    let is_public = skips_allowlist || rule.has_public_path(head) && !is_tcp();
    // The link's own path is exempt from `methods` and `paths`.
    if let Some((link, PresentedSecret::Key(has_key))) = presented {
        return Err(link::exchange_key_for_cookie(link, has_key, &head.fields, now));
    } else if rule.needs_http() && is_tcp() {
        return Err((Reason::Forbidden, None).into());
    } else if end && rule.admits_preflight(head) {
        let announced = admit_preflight(rule, head)?;
        return Ok(Admitted {
            pending_password_check: None,
            proof: Some(Box::new(Proof::Preflight(Some(announced)))),
        });
    }
    rule.check_request(head, Some(&head.method))?;
    if rule.needs_http() || is_public {
        strip_override_headers(&mut head.fields);
    }
    let (check, proof) = match &rule.authentication {
        Authentication::Token | Authentication::Public => (None, None),
        _ if is_public => {
            rule.strip_credentials(&mut head.fields);
            cookie::strip_request(&mut head.fields);
            wire::set_forwarded_identity(&mut head.fields, None);
            (None, Some(Proof::PublicPath))
        }
        Authentication::Basic(users) => {
            let (password, check) = check_password(rule, users, head)?;
            (check, Some(Proof::Password(password)))
        }
        Authentication::Login(allow) => (None, Some(Proof::User(admit_user(allow, head)?))),
        Authentication::Link(link) => {
            let has_cookie = matches!(presented, Some((_, PresentedSecret::Cookie(true))));
            link::check_link_access(link, has_cookie, head, now, rule.cors_preflight)?;
            (None, Some(Proof::PrivateLink((**link).clone())))
        }
    };
    Ok(Admitted { pending_password_check: check, proof: proof.map(Box::new) })
}

/// Strips the password, and returns it with the check that remains, if any.
fn check_password(
    rule: &Rule,
    users: &Users,
    head: &mut RequestHead,
) -> Result<(PresentedPassword, Option<Box<PasswordCheck>>), RuleRejection> {
    let [own, usual] = [rules::PICO_AUTHORIZATION_HEADER, AUTHORIZATION]
        .map(|name| find_password(&head.fields, name));
    let find = |text| PresentedPassword::look_up(users, text, &rule.endpoint);
    let is_repeated = own == usual;
    // A client can still send the password of a server that no longer requires one.
    let found = own.and_then(find);
    // A browser adds its stored password even if a script has set the other header.
    if found.is_none() || is_repeated {
        head.fields.retain(|name, _| !rules::is(name, AUTHORIZATION.as_bytes()));
    }
    found.or_else(|| usual.and_then(find)).ok_or_else(|| basic_challenge(rule.endpoint.as_str()))
}

/// Checks a CORS preflight against the rule as if it were the request that it announces, and
/// removes all headers with which it could act as another request or as a user. Returns the
/// announced method.
fn admit_preflight(rule: &Rule, head: &mut RequestHead) -> Result<Method, RuleRejection> {
    let method = head.fields.single_value("access-control-request-method");
    let method = method.and_then(|name| Method::from_bytes(name).ok());
    let method = method.ok_or((Reason::BadRequest, None))?;
    rule.check_request(head, Some(&method))?;
    head.fields.retain(|name, _| {
        !(rules::is_override_header(name)
            || rules::is(name, AUTHORIZATION.as_bytes())
            || rules::is(name, b"cookie"))
    });
    wire::set_forwarded_identity(&mut head.fields, None);
    Ok(method)
}

/// Returns the listed user whom the entry node has verified, and names that user to the service.
/// A refusal is marked, so that the node can start a login or show the denied account.
fn admit_user(allow: &AllowList, head: &mut RequestHead) -> Result<Identity, Denial> {
    let mut user = wire::read_identity(&head.fields);
    if let Some(user) = &mut user {
        allow.promote_allowed_email(user);
    }
    // Older entry nodes forward the session cookie, and the identity headers of a trusted proxy.
    cookie::strip_request(&mut head.fields);
    wire::set_forwarded_identity(&mut head.fields, user.as_ref());
    let (reason, message) = match user {
        Some(user) if allow.allows(&user) => return Ok(user),
        Some(_) => (Reason::Forbidden, "this account is not allowed to use the endpoint"),
        None => (Reason::Unauthenticated, "this endpoint requires a login in a browser"),
    };
    let request_id = head.fields.get("x-request-id").map(to_string_lossy).unwrap_or_default();
    let mut reply = local_response::error_with_message(reason, &message, &request_id);
    reply.0.fields.push(rules::ERROR_HEADER.as_bytes(), reason.codes().code.as_bytes());
    wire::mark_login_required(&mut reply.0.fields, allow.groups());
    Err(Denial::Reply(Box::new(reply), Some(reason)))
}

/// Creates the error response to a denied request.
pub(super) fn denial_response(
    request: Option<&RequestHead>,
    (reason, hint): RuleRejection,
) -> (ResponseHead, BytesMut) {
    let request_id = request.and_then(|head| head.fields.get("x-request-id")).map(to_string_lossy);
    let request_id = request_id.unwrap_or_default();
    let (mut head, bytes) = if reason == Reason::Unauthenticated {
        local_response::error_with_message(
            reason,
            &local_response::PASSWORD_REQUIRED_MESSAGE,
            &request_id,
        )
    } else {
        local_response::error_response(reason, &request_id)
    };
    if let Some((name, value)) = hint {
        head.fields.set(name.as_bytes(), value.as_bytes());
    }
    head.fields.push(rules::ERROR_HEADER.as_bytes(), reason.codes().code.as_bytes());
    (head, bytes)
}

const AUTHORIZATION: &str = "authorization";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::auth::EndpointPattern;
    use crate::protocols::head::Fields;
    use http::Method;

    #[test]
    fn network_rule_checks_the_reported_client_or_else_the_forwarded_address() {
        let mut rule = Rule::new(EndpointPattern::parse("a").unwrap(), Authentication::Public);
        rule.networks.push("192.0.2.0/24".parse().unwrap());
        for (reported, forwarded, allowed) in [
            (None, "192.0.2.7", true),
            (None, "198.51.100.1", false),
            (None, "", false),
            (Some("192.0.2.7"), "1.1.1.1, 192.0.2.7, 10.0.0.1", true),
            (Some("198.51.100.1"), "192.0.2.7", false),
            (Some("unknown"), "192.0.2.7", false),
        ] {
            let mut fields = Fields::new();
            fields.push(b"X-Forwarded-For", forwarded.as_bytes());
            if let Some(reported) = reported {
                fields.push(b"X-Pico-Client", reported.as_bytes());
            }
            let mut head = RequestHead::new(Method::GET, b"/", fields);
            assert_eq!(
                admit(&rule, &mut head, true, None).is_ok(),
                allowed,
                "{reported:?} {forwarded}"
            );
        }
    }
}
