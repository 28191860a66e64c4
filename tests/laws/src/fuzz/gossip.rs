//! Fuzzes the encoding and encryption of gossip packets.

use crate::choices::Choices;
use crate::laws::gossip::draw_packet;
use bytes::BytesMut;
use pico_core::Seed;
use pico_core::gossip::seal::{Cipher, DecryptError, OVERHEAD, Opened};
use pico_core::gossip::wire::{self, Message};
use pico_core::gossip::{Key, Keyring};
use pico_core::id::InstanceId;

/// Checks that packets survive a decode and encode round trip. Uses `data` both as a raw packet and
/// as choices that generate one.
pub(super) fn packets(data: &[u8]) {
    round_trip(data);
    round_trip(&draw_packet(&mut Choices::new(data)));
}

/// Checks that decryption rejects `data` as a raw datagram and rejects a corrupted datagram, and
/// that it accepts an intact datagram exactly once.
pub(super) fn sealed(data: &[u8]) {
    let mut choices = Choices::new(data);
    let keyring: Keyring = [Key::new([7; 32])].into_iter().collect();
    let seal =
        |instance| Cipher::new(&keyring, "pico", InstanceId(instance), &Seed::from_u64(instance));
    let (mut one, mut two) =
        (seal(1).expect("the ring has a key"), seal(2).expect("the ring has a key"));
    assert!(two.open(data).is_err(), "arbitrary bytes were decrypted");
    let to = *choices.pick(&[InstanceId(2), InstanceId(0), InstanceId(3)]);
    let inside = draw_packet(&mut choices);
    let intact = one.seal(to, &inside);
    assert_eq!(intact.len(), inside.len() + OVERHEAD);
    let mut altered = intact.to_vec();
    match choices.below(4) {
        0 => altered.truncate(choices.below(altered.len())),
        1 => altered.push(choices.byte()),
        _ => {
            let at = choices.below(altered.len());
            altered[at] ^= choices.byte().max(1);
        }
    }
    assert!(matches!(two.open(&altered), Err(DecryptError::Strange { .. })));
    let opened = two.open(&intact).ok();
    let expected = Opened { bytes: inside.into(), ours: to == InstanceId(2) };
    assert_eq!(opened, (to != InstanceId(3)).then_some(expected));
    assert!(two.open(&intact).is_err(), "a replayed datagram was accepted");
}

fn round_trip(bytes: &[u8]) {
    let Ok((envelope, messages)) = wire::open(bytes) else { return };
    let mut written = BytesMut::new();
    envelope.put(&mut written);
    let read: Vec<Message> = messages.filter_map(Result::ok).collect();
    for message in &read {
        message.put(&mut written);
    }
    assert!(
        written.len() <= bytes.len(),
        "re-encoding grew {} bytes to {}",
        bytes.len(),
        written.len()
    );
    let (same, messages) = wire::open(&written).expect("the re-encoded packet parses");
    assert_eq!(same, envelope);
    let again: Vec<Message> = messages.map(|read| read.expect("every message parses")).collect();
    assert_eq!(again, read);
}
