//! Which token revocations a node stores, and for how long.

use pico_core::auth::{Revocation, Revoked, RevokedName};
use pico_core::host::{Action, Address, Input, Port};
use pico_core::id::{AskId, WorkerId};
use pico_core::internal::server::{Message, Node, ToNode, ToVerifier};
use pico_core::server::Settings;
use pico_core::server::status::{Inquiry, Query};
use pico_core::{Instant, Machine as _, Wall};
use std::sync::Arc;

fn ended(until: u32) -> Revocation {
    Revocation { of: Revoked::Subject, name: RevokedName::new("ci"), at: 1, until }
}

/// Returns the input for an operator's request to apply `revocation`.
pub(crate) fn request(revocation: Revocation) -> Input<Message> {
    let query = Query::Revoke(revocation);
    let inquiry = Inquiry { by: WorkerId(0), ask: AskId(1), query, node: None };
    Input::Letter(Message::Node(ToNode::StatusQuery(Box::new(inquiry))))
}

/// Feeds a fixed series of revocations to a node that requires tokens on the ports in `tokens`.
/// Returns the length of each revocation list that the node sends to the verifier.
fn told(tokens: Vec<Port>) -> Vec<usize> {
    let settings = Settings { tokens, ..Settings::default() };
    let mut node = Node::new(Instant::ZERO, 1, Arc::new(settings));
    let mut told = Vec::new();
    for input in [
        Input::Wall(Wall::from_unix(10)),
        Input::Letter(Message::Node(ToNode::Revoked(ended(10)))),
        Input::Letter(Message::Node(ToNode::Revoked(ended(20)))),
        Input::Letter(Message::Node(ToNode::Revoked(ended(20)))),
        Input::Letter(Message::Node(ToNode::Revoked(ended(30)))),
        // The clock jumps past all expiry times. An expired revocation is not added again.
        Input::Wall(Wall::from_unix(40)),
        Input::Letter(Message::Node(ToNode::Revoked(ended(30)))),
        Input::Letter(Message::Node(ToNode::Revoked(ended(50)))),
    ] {
        node.handle(Instant::ZERO, input);
        while let Some(action) = node.poll() {
            if let Action::Letter { to, letter: Message::Verifier(ToVerifier::Revocations(all)) } =
                action
            {
                assert_eq!(to, Address::Verifier);
                told.push(all.len());
            }
        }
    }
    told
}

#[test]
fn the_verifier_is_told_of_what_was_ended_and_is_not_over() {
    assert_eq!(told(vec![Port::Proxy]), [1, 2, 3]);
}

#[test]
fn when_there_are_too_many_those_that_are_over_make_room() {
    let settings = Settings { tokens: vec![Port::Proxy], ..Settings::default() };
    let mut node = Node::new(Instant::ZERO, 1, Arc::new(settings));
    node.handle(Instant::ZERO, Input::Wall(Wall::from_unix(10)));
    let mut revoke = |until| {
        node.handle(Instant::ZERO, request(ended(until)));
    };
    (11..=4_106).for_each(&mut revoke);
    // The list is full, so this revocation is rejected. The next one fits, because ten entries have
    // expired by then.
    revoke(5_000);
    node.handle(Instant::ZERO, Input::Wall(Wall::from_unix(20)));
    node.handle(Instant::ZERO, request(ended(5_000)));
    let known = std::iter::from_fn(|| node.poll()).filter_map(|action| {
        let Action::Letter { letter: Message::Verifier(ToVerifier::Revocations(all)), .. } = action
        else {
            return None;
        };
        Some(all.len())
    });
    assert_eq!(known.last(), Some(4_096 - 10 + 1));
}

#[test]
fn where_no_port_asks_for_tokens_nobody_is_told() {
    assert_eq!(told(Vec::new()), [0_usize; 0]);
}
