//! What happens to a call in flight when its token expires or is revoked.

use crate::kit::{Agent, Rig, data};
use pico_core::auth::{EndpointPattern, Grant, Revocation, Revoked, RevokedName};
use pico_core::host::{Address, Port};
use pico_core::id::WorkerId;
use pico_core::internal::server::{Message, ToNode, ToWorker};
use pico_core::rpc::Word;
use pico_core::server::Settings;
use std::time::Duration;

#[test]
fn a_call_outlives_its_token_and_no_revocation_of_it() {
    for (of, name, cuts) in [
        (Revoked::Subject, "ci", true),
        (Revoked::Token, "1", true),
        (Revoked::Endpoint, "a", true),
        (Revoked::Subject, "somebody", false),
        (Revoked::Endpoint, "b", false),
    ] {
        let settings = Settings { tokens: vec![Port::Proxy], ..Settings::default() };
        let mut rig = Rig::with(1, settings);
        rig.grant = Some(Grant {
            endpoints: vec![EndpointPattern::parse("*").expect("a pattern")],
            id: Some(RevokedName::new("1")),
            lasts: Duration::from_secs(5),
            name: "ci".into(),
            ..Grant::default()
        });
        let mut agent = Agent::online(&mut rig, 0, "a");
        let request =
            "GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: a\r\nauthorization: Bearer t\r\n";
        let client = rig.ask(0, &format!("{request}\r\n"));
        let (stream, _) = agent.called(&mut rig);
        agent.respond(&mut rig, stream, &[], false);
        rig.pass(Duration::from_secs(10));
        rig.grant = None;
        rig.write_to(Address::Worker(WorkerId(0)), Message::Worker(ToWorker::VerifyAgain));
        agent.say(&mut rig, stream, data(b"more", false));
        assert!(rig.text(client).contains("more"), "its token has ended, and it goes on");
        let revocation = Revocation { of, name: RevokedName::new(name), at: 1, until: u32::MAX };
        rig.write_to(Address::Node, Message::Node(ToNode::Revoked(revocation)));
        let words = agent.heard(&mut rig, stream);
        assert_eq!(words.iter().any(|word| matches!(word, Word::Reset(_))), cuts, "{of:?} {name}");
    }
}
