//! Access rules that the agent enforces in addition to those of the node (`spec/access.md`).

use crate::call::text;
use crate::endpoints::passwords::PasswordCheck;
use crate::endpoints::{
    Access, EndpointRule, Lookup, Refused, basic_challenge, basic_credentials, look_up,
};
use crate::head::{Fields, RequestHead, ResponseHead};
use crate::http1::rules;
use crate::reason::Reason;
use crate::server::{address, answer};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::BytesMut;
use core::net::IpAddr;

/// Checks a request from a node against the listener's access rule, and strips the Basic credentials
/// that the rule consumed. Returns the password check on which the request still depends, if any.
pub(super) fn check(
    rule: &EndpointRule,
    head: &mut RequestHead,
) -> Result<Option<Box<PasswordCheck>>, Refused> {
    if rule.needs_http() && crate::tcp::call::is_request(head) {
        return Err((Reason::Forbidden, None));
    }
    for client in clients(&head.fields) {
        rule.check(head, client)?;
    }
    rule.strip_overrides(&mut head.fields);
    let Access::Basic(users) = &rule.access else { return Ok(None) };
    let credentials = basic_credentials(&head.fields, AUTHORIZATION);
    head.fields.retain(|name, _| !rules::is(name, AUTHORIZATION.as_bytes()));
    match credentials.map(|text| look_up(users, &text, &rule.endpoint)) {
        Some(Lookup::Accepted) => Ok(None),
        Some(Lookup::Check(check)) => Ok(Some(check)),
        Some(Lookup::Rejected) | None => Err(basic_challenge(rule.endpoint.as_str())),
    }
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
    use crate::auth::EndpointPattern;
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
