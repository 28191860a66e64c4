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
        Message::PingReq { target, .. } => format!("indirect ping of {target:?}"),
        Message::Nack { .. } => "nack".into(),
        Message::Member(member) => format!(
            "{} ({:?}) is {:?}, generation {}, incarnation {}",
            member.id, member.boot, member.state, member.generation, member.incarnation
        ),
        Message::StateUpdate(update) => format!("{update:?}"),
        Message::MemberRequest(instance) => format!("member query for {instance:?}"),
        Message::Digest(hash) => format!("state hash {hash:x}"),
        Message::Heads { heads, .. } => format!("positions of {} logs", heads.len()),
        Message::Ops { boot: instance, first, ops } => {
            let last = first.saturating_add(ops.len() as u64).saturating_sub(1);
            format!("ops {first} to {last} of {instance:?}")
        }
        Message::OpsRequest { boot: instance, after } => {
            format!("request for the ops of {instance:?} after {after}")
        }
        Message::Behind { boot: instance, head } => {
            format!("ops of {instance:?} truncated, head {head}")
        }
        Message::PageRequest { boot: instance, after: None } => {
            format!("request for the first page of {instance:?}")
        }
        Message::PageRequest { boot: instance, after: Some(key) } => {
            format!("request for the page of {instance:?} after {key}")
        }
        Message::Page { boot: instance, head, last, entries } => {
            let keys = entries.first().zip(entries.last());
            let keys = keys.map(|(a, b)| format!(", from {} to {}", a.endpoint, b.endpoint));
            format!(
                "a page of {instance:?} at {head}: {} entries{}{}",
                entries.len(),
                keys.unwrap_or_default(),
                if *last { ", the last one" } else { "" }
            )
        }
        Message::Joining => "joining".into(),
    }
}
