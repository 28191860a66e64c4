//! The few words that tell people who can connect, wherever Pico displays that.

use crate::basics::prelude::*;
use crate::protocols::protection::Restriction;

/// Describes the clients that pass all `restrictions`, such as `password + some networks`.
///
/// `has_agent_credentials` stands for the password, login or link of an agent, which nodes cannot
/// tell apart.
pub fn describe_audience(restrictions: &[Restriction], has_agent_credentials: bool) -> String {
    let has = |restriction| restrictions.contains(&restriction);
    let has_public_paths = has(Restriction::PublicPaths);
    if has(Restriction::Blocked) {
        return "nobody".into();
    }
    if has(Restriction::Undeclared) {
        return if has_public_paths { "nobody, except on some paths" } else { "nobody" }.into();
    }
    // Only a TCP endpoint is private, and its only logins are those of the server's users.
    let is_shared = has(Restriction::Private) && has(Restriction::Login);
    let conditions = [
        (is_shared, "owner and allowed users"),
        (has(Restriction::Private) && !is_shared, "owner's token"),
        (has(Restriction::Token) && !has(Restriction::Private), "token"),
        (has(Restriction::Password), "password"),
        (has(Restriction::Login) && !is_shared, "login"),
        (has(Restriction::Link), "private link"),
        (has_agent_credentials, "agent's password, login or link"),
        (has(Restriction::Certificate), "client certificate"),
        (has(Restriction::Local), "the server's machine"),
        (has(Restriction::Networks), "some networks"),
        (has(Restriction::Requests), "some requests"),
    ];
    let mut labels = Vec::new();
    for (applies, label) in conditions {
        if applies {
            labels.push(label);
        }
    }
    let mut text = labels.join(" + ");
    if labels.is_empty() {
        text += "anyone";
    } else if has_public_paths {
        text += ", with public paths";
    }
    if has(Restriction::Denylist) {
        text += " (with a denylist)";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use Restriction::{Blocked, Denylist, Networks, Password, PublicPaths, Undeclared};

    #[test]
    fn only_an_unrestricted_audience_is_described_as_anyone() {
        assert_eq!(describe_audience(&[], false), "anyone");
        assert!(!describe_audience(&[], true).contains("anyone"));
        for &restriction in Restriction::ALL {
            let is_open = matches!(restriction, Denylist | PublicPaths);
            let text = describe_audience(&[restriction], false);
            assert_eq!(text.contains("anyone"), is_open, "{text}");
        }
    }

    #[test]
    fn exempt_paths_are_mentioned_unless_every_client_is_refused() {
        for gate in [Password, Networks, Undeclared] {
            assert!(describe_audience(&[gate, PublicPaths], false).contains("paths"));
        }
        assert_eq!(describe_audience(&[Blocked, Password, PublicPaths], false), "nobody");
    }
}
