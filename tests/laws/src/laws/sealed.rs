//! Property test harness for encrypted gossip. Generates arbitrary messages and delivers them
//! correctly encrypted, corrupted, under the wrong key, or replayed.

use super::gossip::{CLUSTER, Gossip, ME, Step as Said};
use super::{Event, Seen, Subject};
use crate::choices::Choices;
use crate::hash::Hash;
use bytes::{BufMut as _, Bytes, BytesMut};
use core::fmt::{self, Debug};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::gossip::seal::{Cipher, DecryptError, SEALED};
use pico_core::gossip::wire::{self, Envelope};
use pico_core::gossip::{Action, Input, Key, Keyring, Machine};
use pico_core::host::DATAGRAM_MAX;
use pico_core::id::InstanceId;
use pico_core::{Instant, Outbox, Seed};
use std::collections::BTreeMap;

/// The simulated environment of a gossip state machine that uses cluster keys.
pub struct Sealed {
    gossip: Gossip,
    /// The encryption state of each simulated sender, including senders with a different key or
    /// cluster name.
    seals: BTreeMap<(InstanceId, Sender), Cipher>,
    recipients: Recipients,
    /// The datagrams delivered so far, kept for replays.
    sent: Vec<Bytes>,
}

/// One step of a script: a gossip step, and how its datagram is encrypted.
#[derive(Debug)]
pub struct Step {
    inner: Said,
    sealing: Sealing,
}

/// How a datagram is encrypted or corrupted before delivery.
#[derive(Clone, Copy, Debug)]
enum Sealing {
    For(InstanceId),
    By(Sender),
    /// Flips bits in one byte of the encrypted datagram.
    Altered(usize, u8),
    Truncated(usize),
    Plain,
    /// Replays an earlier datagram instead of sending this one.
    Replay(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Sender {
    Member,
    OtherKey,
    OtherCluster,
}

/// Returns the node's key ring. Peers may use either of its two keys.
pub(super) fn keyring() -> Keyring {
    [Key::new([1; 32]), Key::new([2; 32])].into_iter().collect()
}

fn seal(instance: InstanceId, sender: Sender) -> Cipher {
    let (keys, cluster) = match sender {
        Sender::Member if instance.0.is_multiple_of(2) => ([2; 32], CLUSTER),
        Sender::Member => ([1; 32], CLUSTER),
        Sender::OtherKey => ([3; 32], CLUSTER),
        Sender::OtherCluster => ([1; 32], "another"),
    };
    let keyring: Keyring = [Key::new(keys)].into_iter().collect();
    Cipher::new(&keyring, cluster, instance, &Seed::from_u64(instance.0))
        .expect("the ring has a key")
}

impl Sealed {
    fn wrap(&mut self, plain: &BytesMut, sealing: Sealing) -> Bytes {
        let (instance, inside) = match wire::open(plain) {
            Ok((Envelope { cluster, from }, _)) => {
                let mut inside = BytesMut::new();
                inside.put_u64(from.0);
                inside.extend_from_slice(&plain[plain.len().min(2 + cluster.len() + 8)..]);
                (from, inside)
            }
            Err(_) => (InstanceId(2), plain.clone()),
        };
        let mut by = |sender, to| {
            let seal =
                self.seals.entry((instance, sender)).or_insert_with(|| seal(instance, sender));
            seal.seal(to, &inside)
        };
        let bytes = match sealing {
            Sealing::For(to) => by(Sender::Member, to),
            Sealing::By(sender) => by(sender, ME),
            Sealing::Altered(at, change) => {
                let mut bytes = by(Sender::Member, ME).to_vec();
                let at = at % bytes.len();
                bytes[at] ^= change.max(1);
                bytes.into()
            }
            Sealing::Truncated(length) => by(Sender::Member, ME).slice(..length.min(inside.len())),
            Sealing::Plain => plain.clone().freeze(),
            Sealing::Replay(which) => match which.checked_rem(self.sent.len()) {
                Some(at) => return self.sent[at].clone(),
                None => by(Sender::Member, ME),
            },
        };
        self.sent.push(bytes.clone());
        bytes
    }
}

/// Decrypts the node's datagrams by trying each simulated peer as the recipient.
struct Recipients {
    seals: Vec<Cipher>,
    /// For each address, the index of the peer that decrypted the last datagram sent there. That
    /// peer is tried first for the next datagram.
    last: BTreeMap<SocketAddr, usize>,
}

impl Recipients {
    fn new() -> Self {
        let seal =
            |instance| Cipher::new(&keyring(), CLUSTER, InstanceId(instance), &Seed::from_u64(9));
        let seals = INSTANCES.map(|instance| seal(instance).expect("the ring has keys")).into();
        Self { seals, last: BTreeMap::new() }
    }

    /// Decrypts a datagram and converts it to the unencrypted format. Returns `None` if no
    /// simulated peer is its recipient.
    fn open(&mut self, to: SocketAddr, bytes: &Bytes) -> Option<Bytes> {
        assert!(bytes.len() <= DATAGRAM_MAX, "{} bytes", bytes.len());
        assert_eq!(bytes.first(), Some(&SEALED));
        let last = self.last.get(&to).copied();
        let mut all = last.into_iter().chain((0..self.seals.len()).filter(|at| last != Some(*at)));
        let (at, opened) = all.find_map(|at| match self.seals[at].open(bytes) {
            Ok(opened) => Some((at, opened)),
            Err(DecryptError::Strange { .. }) => None,
            Err(DecryptError::Replayed) => panic!("a nonce was reused"),
        })?;
        self.last.insert(to, at);
        let mut plain = BytesMut::new();
        Envelope { cluster: CLUSTER, from: ME }.put(&mut plain);
        assert_eq!(opened.bytes.first_chunk(), Some(&ME.0.to_be_bytes()));
        plain.extend_from_slice(&opened.bytes[8..]);
        Some(plain.freeze())
    }
}

impl Debug for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.gossip.fmt(f)
    }
}

impl Subject for Sealed {
    type Machine = Machine;
    type Wire = ();
    type Step = Step;

    const POLLS_MAX: usize = Gossip::POLLS_MAX;
    const DEADLINES_HOLD: bool = Gossip::DEADLINES_HOLD;
    // Short scripts are enough here, because the unencrypted harness tests long message sequences.
    const WAIT_MAX: Duration = Duration::from_secs(1);
    const STEPS_MAX: usize = 12;

    fn new(choices: &mut Choices, now: Instant) -> (Self, Machine) {
        let (gossip, machine) = Gossip::with_keys(choices, now, keyring());
        (
            Self {
                gossip,
                seals: BTreeMap::new(),
                recipients: Recipients::new(),
                sent: Vec::new(),
            },
            machine,
        )
    }

    fn draw(choices: &mut Choices) -> Step {
        let sealing = match choices.below(24) {
            0..=11 => Sealing::For(ME),
            12..=14 => Sealing::For(InstanceId(0)),
            15 => Sealing::For(InstanceId(3)),
            16 => Sealing::By(Sender::OtherKey),
            17 => Sealing::By(Sender::OtherCluster),
            18 => Sealing::Altered(choices.below(256), choices.byte()),
            19 => Sealing::Truncated(choices.below(64)),
            20 => Sealing::Plain,
            _ => Sealing::Replay(choices.below(16)),
        };
        Step { inner: Gossip::draw(choices), sealing }
    }

    fn perform(&mut self, machine: &mut Machine, now: Instant, step: &Step) -> Vec<Event<Self>> {
        let events = self.gossip.perform(machine, now, &step.inner);
        let inputs = events.into_iter().map(|event| match event {
            Event::Input(Input::Datagram { from, bytes }) => {
                let bytes = BytesMut::from(&self.wrap(&bytes, step.sealing)[..]);
                Event::Input(Input::Datagram { from, bytes })
            }
            Event::Input(input) => Event::Input(input),
            Event::Sleep(span) => Event::Sleep(span),
            Event::Bytes((), _) | Event::Eof(()) | Event::Stall((), _) | Event::Take((), _) => {
                unreachable!("gossip has no streams")
            }
        });
        inputs.collect()
    }

    fn observe(&mut self, action: Action, seen: &mut Seen) {
        let Action::Datagram { to, bytes } = action else {
            return self.gossip.observe(action, seen);
        };
        seen.packet("sealed", &to, &bytes);
        if let Some(bytes) = self.recipients.open(to, &bytes) {
            self.gossip.observe(Action::Datagram { to, bytes }, seen);
        }
    }

    fn received((): (), bytes: BytesMut) -> Input {
        Gossip::received((), bytes)
    }

    fn eof((): ()) -> Input {
        Gossip::eof(())
    }

    fn sent((): (), count: usize) -> Input {
        Gossip::sent((), count)
    }

    fn wires(&self) -> Vec<()> {
        Vec::new()
    }

    fn outbox(_: &Machine, (): ()) -> Option<&Outbox> {
        None
    }

    fn room(_: &Machine, (): ()) -> usize {
        0
    }

    fn sum_input(input: &Input, sum: &mut Hash) {
        Gossip::sum_input(input, sum);
    }

    fn sum_action(action: &Action, sum: &mut Hash) {
        Gossip::sum_action(action, sum);
    }

    fn closes(action: &Action) -> bool {
        Gossip::closes(action)
    }

    fn check(&self, machine: &Machine) -> Result<(), String> {
        self.gossip.check(machine)
    }
}

/// The instance IDs of all possible recipients of the node's encrypted datagrams. 0 stands for any
/// node of the cluster.
const INSTANCES: [u64; 6] = [0, 2, 3, 4, 6, 7];
