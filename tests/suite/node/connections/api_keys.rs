//! `Bearer NAME:PASSWORD` works wherever a password does (`spec/access.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::deployment::{Deployment, listener};
use pico_core::endpoints::PathPattern;
use pico_core::host::Port;

const ANN: &str = r#"{"users": ["ann:secret"], "public-paths": "/hook"}"#;

/// Returns the headers with these bearer values, of which an empty one is omitted.
fn bearer(own: &str, usual: &str) -> String {
    let headers = [("x-pico-authorization", own), ("authorization", usual)].into_iter();
    let headers = headers.filter(|(_, value)| !value.is_empty());
    headers.map(|(name, value)| [name, ": Bearer ", value, "\r\n"].concat()).collect()
}

#[test]
fn key_passes_a_password_and_only_foreign_values_reach_the_service() {
    let site = &mut Deployment::new(2);
    site.start(listener("acme-rule", ""));
    site.ok("PUT /rules/acme-rule", &ANN.replace("ann", "bob"));
    let mut protected = listener("acme-agent", "password");
    protected.rule.as_mut().unwrap().public_paths =
        PathPattern::parse("/hook").into_iter().collect();
    site.start(protected);
    for (agent, name) in ["acme-rule", "acme-agent"].into_iter().enumerate() {
        for wrong in ["bob:secre", "bob:", "bob", "secret", "eve:secret", "Ym9iOnNlY3JldA=="] {
            assert_eq!(site.visit(&format!("GET {name}"), &bearer("", wrong)), 401, "{wrong}");
        }
        for (path, own, usual, is_forwarded) in [
            ("", "", "bob:secret", false),
            ("", "bob:secret", "app:key", true),
            ("hook", "", "bob:secret", false),
            ("hook", "", "bob:mistyped", false),
            ("hook", "bob:secret", "app:key", true),
        ] {
            assert_eq!(site.visit(&format!("GET {name}/{path}"), &bearer(own, usual)), 200);
            let received = site.agents[agent].requests.last().unwrap();
            assert_eq!(received.contains(usual), is_forwarded, "{received}");
            assert!(!received.contains("bob"), "{received}");
        }
    }
}

#[test]
fn key_for_the_agent_works_beside_the_credentials_of_the_server() {
    let site = &mut Deployment::with(1, |config| config.token_ports.push(Port::Proxy));
    site.start(listener("acme-a", "password"));
    assert_eq!(site.visit("GET acme-a", &bearer("t", "bob:secret")), 200);
    // A driver's own tokens can contain a colon. The node accepts them, and the agent gets none.
    assert_eq!(site.visit("GET acme-a", &bearer("id:token", "bob:secret")), 200);
    assert_eq!(site.visit("GET acme-a", &bearer("bob:secret", "")), 401);
    site.ok("PUT /rules/acme-a?confirm=true", ANN);
    assert_eq!(site.visit("GET acme-a", &bearer("", "ann:secret")), 401);
    assert_eq!(site.visit("GET acme-a", &bearer("", "bob:secret")), 401);
    assert_eq!(site.visit("GET acme-a", &bearer("ann:secret", "bob:secret")), 200);
    assert!(site.agents[0].requests.iter().all(|request| !request.contains("secret")));
}

#[test]
fn key_opens_a_tcp_connection_until_its_user_is_removed() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-db", "tcp"));
    site.ok("PUT /rules/acme-db", ANN);
    assert_eq!(site.visit("CONNECT acme-db", "proxy-authorization: Bearer ann:x\r\n"), 407);
    let key = "proxy-authorization: Bearer ann:secret\r\n";
    let client = site.open("192.0.2.1:1", "CONNECT acme-db", key);
    assert!(site.cluster.nodes[0].text(client).starts_with("HTTP/1.1 200"));
    assert!(!site.cluster.nodes[0].closed.contains(&client));
    site.ok("PUT /rules/acme-db", &ANN.replace("ann", "eve"));
    assert!(site.cluster.nodes[0].closed.contains(&client));
}
