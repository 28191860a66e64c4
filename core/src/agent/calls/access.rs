//! Access rules that the agent enforces in addition to those of the node (`spec/access.md`).

use super::link::{self, Presented};
use crate::access::endpoints::authentication::is_preflight;
use crate::access::endpoints::passwords::PasswordCheck;
use crate::access::endpoints::{
    Access, EndpointRule, Lookup, Refused, basic_challenge, basic_credentials, look_up,
};
use crate::access::login::{AllowList, Identity, cookie, wire};
use crate::agent::gate::{Gate, Visitor};
use crate::agent::listeners::Listener;
use crate::basics::reason::Reason;
use crate::basics::wall::Wall;
use crate::protocols::head::{Fields, RequestHead, ResponseHead, address, text};
use crate::protocols::http1::rules;
use crate::proxy::answer;
use crate::proxy::answer::Reply;
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::BytesMut;
use core::net::IpAddr;
use http::Method;

/// How a request has passed the access checks.
#[derive(Default)]
pub(super) struct Admitted {
    /// The password check on which the request still depends, if any.
    pub(super) password: Option<Box<PasswordCheck>>,
    pub(super) visitor: Option<Box<Visitor>>,
}

/// Why a request does not reach the service.
pub(super) enum Denial {
    Rule(Refused),
    /// The agent sends this response, which is an error if it has a reason.
    Reply(Box<Reply>, Option<Reason>),
}

/// Checks a request from a node against all of a listener's restrictions, and strips the
/// credentials that are meant for the agent. `end` is set if the request has no body.
pub(super) fn admit(
    listener: &Listener,
    head: &mut RequestHead,
    end: bool,
    now: Option<Wall>,
) -> Result<Admitted, Denial> {
    let rule = listener.rule.as_deref();
    let has_cookie = match listener.link().map(|link| (link, link::take_secrets(link, head))) {
        // The link's own path is exempt from `methods` and `paths`.
        Some((link, Presented::Key(has_key))) => {
            let allows = |client| rule.is_none_or(|rule| rule.allows_client(client));
            return Err(if clients(&head.fields).into_iter().all(allows) {
                link::open(link, has_key, &head.fields, now)
            } else {
                Denial::Rule((Reason::Forbidden, None))
            });
        }
        Some((_, Presented::Cookie(has_cookie))) => has_cookie,
        None => false,
    };
    if listener.cors_preflight && end && is_preflight(head) {
        admit_preflight(rule, head).map_err(Denial::Rule)?;
        return Ok(Admitted { password: None, visitor: Some(Box::new(Visitor::Preflight)) });
    }
    let password = rule.map_or(Ok(None), |rule| check(rule, head)).map_err(Denial::Rule)?;
    let visitor = match listener.gate.as_deref() {
        Some(Gate::Link(link)) => {
            link::check(link, has_cookie, head, now, listener.cors_preflight)?;
            Some(Visitor::Guest)
        }
        Some(Gate::Login(allow)) => Some(Visitor::User(admit_user(allow, head)?)),
        None => None,
    };
    Ok(Admitted { password, visitor: visitor.map(Box::new) })
}

/// Checks a request from a node against the listener's access rule, and strips the Basic credentials
/// that the rule consumed. Returns the password check on which the request still depends, if any.
pub(super) fn check(
    rule: &EndpointRule,
    head: &mut RequestHead,
) -> Result<Option<Box<PasswordCheck>>, Refused> {
    if rule.needs_http() && crate::protocols::tcp::call::is_request(head) {
        return Err((Reason::Forbidden, None));
    }
    for client in clients(&head.fields) {
        rule.check(head, client)?;
    }
    rule.strip_overrides(&mut head.fields);
    let Access::Basic(users) = &rule.access else { return Ok(None) };
    let [own, usual] =
        [rules::AUTHORIZATION, AUTHORIZATION].map(|name| basic_credentials(&head.fields, name));
    let find = |text: &Vec<u8>| look_up(users, text, &rule.endpoint);
    // A client can still send the password of a server that no longer requires one.
    let found = own.as_ref().map(find).filter(|found| !matches!(found, Lookup::Rejected));
    // A browser adds its stored password even if a script has set the other header.
    if found.is_none() || own == usual {
        head.fields.retain(|name, _| !rules::is(name, AUTHORIZATION.as_bytes()));
    }
    match found.or_else(|| usual.as_ref().map(find)) {
        Some(Lookup::Accepted) => Ok(None),
        Some(Lookup::Check(check)) => Ok(Some(check)),
        Some(Lookup::Rejected) | None => Err(basic_challenge(rule.endpoint.as_str())),
    }
}

/// Checks a CORS preflight against the rule as if it were the request that it announces, and
/// removes all headers with which it could act as another request or as a user.
fn admit_preflight(rule: Option<&EndpointRule>, head: &mut RequestHead) -> Result<(), Refused> {
    let method = head.fields.only("access-control-request-method");
    let method = method.and_then(|name| Method::from_bytes(name).ok());
    let mut announced = head.clone();
    announced.method = method.ok_or((Reason::BadRequest, None))?;
    if let Some(rule) = rule {
        clients(&head.fields).into_iter().try_for_each(|client| rule.check(&announced, client))?;
    }
    head.fields.retain(|name, _| {
        !(rules::is_override_header(name)
            || rules::is(name, AUTHORIZATION.as_bytes())
            || rules::is(name, b"cookie"))
    });
    wire::set_forwarded(&mut head.fields, None);
    Ok(())
}

/// Returns the listed user whom the entry node has verified, and names that user to the service.
/// A refusal is marked, so that the node can start a login or show the denied account.
fn admit_user(allow: &AllowList, head: &mut RequestHead) -> Result<Identity, Denial> {
    let user = wire::read_identity(&head.fields);
    // Older entry nodes forward the session cookie, and the identity headers of a trusted proxy.
    cookie::strip_request(&mut head.fields);
    wire::set_forwarded(&mut head.fields, user.as_ref());
    let (reason, message) = match user {
        Some(user) if allow.allows(&user) => return Ok(user),
        Some(_) => (Reason::Forbidden, "this account is not allowed to use the endpoint"),
        None => (Reason::Unauthenticated, "this endpoint requires a login in a browser"),
    };
    let request_id = head.fields.get("x-request-id").map(text).unwrap_or_default();
    let mut reply = answer::error_with_message(reason, &message, &request_id);
    reply.0.fields.push(rules::ERROR.as_bytes(), reason.told().code.as_bytes());
    wire::mark(&mut reply.0.fields, allow.groups());
    Err(Denial::Reply(Box::new(reply), Some(reason)))
}

/// Returns the possible client addresses of a request, all of which must be allowed.
///
/// The entry node normally sends the client's address in a header. Version 0.1.0 nodes omit it for
/// a client behind a trusted proxy, so any address in `X-Forwarded-For` could then be the client.
fn clients(fields: &Fields) -> Vec<Option<IpAddr>> {
    let reported = fields.get(rules::CLIENT).map(|client| Vec::from([address(client)]));
    reported.unwrap_or_else(|| {
        let forwarded =
            fields.all("x-forwarded-for").flat_map(|part| part.split(|byte| *byte == b','));
        let forwarded: Vec<_> = forwarded.map(|one| address(one.trim_ascii())).collect();
        if forwarded.is_empty() { Vec::from([None]) } else { forwarded }
    })
}

/// Creates the error response to a denied request.
pub(super) fn refusal(
    request: Option<&RequestHead>,
    (reason, hint): Refused,
) -> (ResponseHead, BytesMut) {
    let request_id = request.and_then(|head| head.fields.get("x-request-id")).map(text);
    let request_id = request_id.unwrap_or_default();
    let (mut head, bytes) = if reason == Reason::Unauthenticated {
        answer::error_with_message(reason, &answer::PASSWORD_REQUIRED, &request_id)
    } else {
        answer::error_response(reason, &request_id)
    };
    if let Some((name, value)) = hint {
        head.fields.set(name.as_bytes(), value.as_bytes());
    }
    head.fields.push(rules::ERROR.as_bytes(), reason.told().code.as_bytes());
    (head, bytes)
}

const AUTHORIZATION: &str = "authorization";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::auth::EndpointPattern;
    use http::Method;

    #[test]
    fn network_rule_checks_the_reported_client_or_else_every_forwarded_address() {
        let rule = EndpointRule {
            endpoint: EndpointPattern::parse("a").unwrap(),
            access: Access::Public,
            methods: Vec::new(),
            paths: Vec::new(),
            networks: Vec::from(["192.0.2.0/24".parse().unwrap()]),
        };
        let (inside, outside) = (Ok(None), Err((Reason::Forbidden, None)));
        for (reported, forwarded, allowed) in [
            (None, "192.0.2.7", &inside),
            (None, "198.51.100.1", &outside),
            (None, "", &outside),
            // The node is behind a proxy and does not send `X-Pico-Client`.
            (None, "198.51.100.1, 192.0.2.7", &outside),
            (None, "192.0.2.8, 192.0.2.7", &inside),
            (Some("192.0.2.7"), "1.1.1.1, 192.0.2.7, 10.0.0.1", &inside),
            (Some("198.51.100.1"), "192.0.2.7", &outside),
            (Some("unknown"), "192.0.2.7", &outside),
        ] {
            let mut fields = Fields::new();
            fields.push(b"X-Forwarded-For", forwarded.as_bytes());
            if let Some(reported) = reported {
                fields.push(b"X-Pico-Client", reported.as_bytes());
            }
            let mut head = RequestHead::new(Method::GET, b"/", fields);
            assert_eq!(&check(&rule, &mut head), allowed, "{reported:?} {forwarded}");
        }
    }
}
