//! Formats gossip messages as text for traces.

use pico_core::gossip::wire::{Message, open};

/// Describes the messages in a gossip datagram or sync message. Returns `None` if the bytes cannot
/// be parsed, as with datagrams encrypted by a cluster key.
pub fn packet(bytes: &[u8]) -> Option<String> {
    let (envelope, messages) = open(bytes).ok()?;
    let all: Vec<String> = messages.map_while(Result::ok).map(|one| message(&one)).collect();
    Some(format!("{:?} says {}", envelope.from, all.join(", ")))
}

fn message(message: &Message) -> String {
    match message {
        Message::Ping { .. } => "ping".into(),
        Message::Ack { .. } => "ack".into(),
        Message::Relay { target, .. } => format!("indirect ping of {target:?}"),
        Message::Nack { .. } => "nack".into(),
        Message::Member(member) => format!(
            "{} ({:?}) is {:?}, generation {}, incarnation {}",
            member.id, member.boot, member.state, member.generation, member.incarnation
        ),
        Message::Standing(standing) => format!("{standing:?}"),
        Message::Who(boot) => format!("member query for {boot:?}"),
        Message::Root(hash) => format!("state hash {hash:x}"),
        Message::Heads { heads, .. } => format!("positions of {} logs", heads.len()),
        Message::Ops { boot, first, ops } => {
            let last = first.saturating_add(ops.len() as u64).saturating_sub(1);
            format!("ops {first} to {last} of {boot:?}")
        }
        Message::Want { boot, after } => format!("request for the ops of {boot:?} after {after}"),
        Message::Behind { boot, head } => format!("ops of {boot:?} truncated, head {head}"),
        Message::PageWant { boot, after: None } => {
            format!("request for the first page of {boot:?}")
        }
        Message::PageWant { boot, after: Some(key) } => {
            format!("request for the page of {boot:?} after {key}")
        }
        Message::Page { boot, head, last, entries } => {
            let keys = entries.first().zip(entries.last());
            let keys = keys.map(|(a, b)| format!(", from {} to {}", a.endpoint, b.endpoint));
            format!(
                "a page of {boot:?} at {head}: {} entries{}{}",
                entries.len(),
                keys.unwrap_or_default(),
                if *last { ", the last one" } else { "" }
            )
        }
        Message::Joining => "joining".into(),
    }
}
