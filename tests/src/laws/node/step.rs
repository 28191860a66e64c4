//! What may happen to a node under law.

use super::WORKERS;
use crate::choices::Choices;
use crate::fuzz::http1_text;
use crate::laws::gossip::{draw_boot, draw_messages, draw_packet};
use core::time::Duration;
use pico_core::id::{Boot, WorkerId};

/// Something that happens to a node. A first number says to which connection.
#[derive(Debug)]
pub enum Step {
    /// A datagram from one of a few addresses.
    Datagram(u16, Vec<u8>),
    /// A ping that was sent is answered, perhaps with more.
    Ack(usize, Vec<u8>),
    /// What the node dialled is there, or is not.
    Dialed(bool),
    /// Somebody who is consulted answers so, in the name of this boot if not in its own.
    Answer(usize, Reply, Option<Boot>, Vec<u8>),
    /// It says something else.
    Said(usize, Vec<u8>),
    /// It sends FIN.
    Eof(usize),
    /// The connection breaks.
    Lost(usize),
    /// It takes nothing, or everything again.
    Stall(usize, bool),
    /// A name stands for so many addresses, or for none.
    Resolved(Option<u16>),
    /// A worker passes a consultation on.
    Asked(Vec<u8>),
    /// A tunnel comes.
    Came(&'static str),
    /// A tunnel goes.
    Went(usize),
    /// A worker's link breaks.
    LinkLost(Boot),
    /// A worker knows no upstream for a call.
    Seek(&'static str),
    /// The node is told to stop.
    Drain,
    /// A worker says how many calls it had.
    Draining(u64),
    /// A worker has no client left.
    Quiet(WorkerId),
    /// A worker has closed everything.
    Parted(u64),
    /// The node sleeps for so long, whatever it wanted.
    Sleep(Duration),
}

/// How somebody answers a consultation.
#[derive(Clone, Copy, Debug)]
pub enum Reply {
    /// As it should.
    Whole,
    /// The same, without a length before it.
    Chunked,
    /// With an error.
    Refusal,
    /// With less than it said.
    Cut,
}

impl Step {
    pub(super) fn draw(choices: &mut Choices) -> Self {
        let which = choices.below(8);
        let few = u16::try_from(which).expect("few");
        match choices.below(40) {
            0..=9 => Self::Datagram(few, draw_packet(choices)),
            10..=13 => Self::Ack(which, draw_messages(choices)),
            14..=16 => Self::Dialed(!choices.chance(1, 4)),
            17..=20 => {
                let replies = [Reply::Whole, Reply::Whole, Reply::Chunked, Reply::Refusal];
                let other = choices.chance(1, 8).then(|| draw_boot(choices));
                let reply = if choices.chance(1, 8) { Reply::Cut } else { *choices.pick(&replies) };
                Self::Answer(which, reply, other, draw_messages(choices))
            }
            21 => Self::Said(which, http1_text::said(choices, true)),
            22 => Self::Eof(which),
            23 => Self::Lost(which),
            24 => Self::Stall(which, choices.chance(1, 2)),
            25 | 26 => Self::Resolved((!choices.chance(1, 4)).then_some(few)),
            27..=29 => Self::Asked(draw_packet(choices)),
            30 | 31 => Self::Came(NAMES[choices.below(NAMES.len())]),
            32 => Self::Went(which),
            33 => Self::LinkLost(draw_boot(choices)),
            34 => Self::Seek(NAMES[choices.below(NAMES.len())]),
            35 => Self::Sleep(choices.span()),
            36 if choices.chance(1, 2) => Self::Drain,
            36 | 37 => Self::Quiet(WorkerId(few % WORKERS)),
            38 => Self::Parted(u64::from(few)),
            _ => Self::Draining(u64::from(few)),
        }
    }
}

const NAMES: [&str; 4] = ["a", "ab", "web-1", "web-2"];
