//! What an agent adds to its opening handshake for the history (`spec/rpc.md`).

use super::{Cause, millis};
use crate::basics::prelude::*;
use crate::protocols::head::Fields;
use core::fmt::Write as _;

/// An agent's claims about itself. Older agents make none.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct AgentReport {
    /// The instance ID of the agent's process, which all its tunnels share.
    pub instance: Option<u64>,
    /// The outage that this tunnel ends.
    pub outage: Option<Outage>,
}

/// A period in which an agent had no tunnel for an endpoint.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Outage {
    /// The length of the period.
    pub duration: Duration,
    /// The errors in the order in which they first occurred, and how often each did.
    pub errors: Vec<(Cause, u32)>,
}

impl AgentReport {
    /// Reads the headers of a handshake, and ignores those that are malformed.
    pub fn read(fields: &Fields) -> Self {
        let text = |name| fields.get(name).and_then(|value| core::str::from_utf8(value).ok());
        let is_id =
            |text: &&str| text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        Self {
            instance: text(INSTANCE_HEADER)
                .filter(is_id)
                .and_then(|id| u64::from_str_radix(id, 16).ok()),
            outage: text(OUTAGE_HEADER).and_then(Outage::parse),
        }
    }

    /// Adds the headers to a handshake.
    pub fn write(&self, fields: &mut Fields) {
        if let Some(instance) = self.instance {
            fields.push(INSTANCE_HEADER.as_bytes(), format!("{instance:016x}").as_bytes());
        }
        if let Some(outage) = &self.outage {
            let mut text = format!("{}", millis(outage.duration));
            for (cause, count) in &outage.errors {
                _ = write!(text, "; {}={count}", cause.name());
            }
            fields.push(OUTAGE_HEADER.as_bytes(), text.as_bytes());
        }
    }
}

impl Outage {
    /// Counts an error. If there are too many different ones, it replaces the most recent, so that
    /// the first and the last error are always kept.
    pub fn add(&mut self, cause: Cause, count: u32) {
        if let Some((_, total)) = self.errors.iter_mut().find(|(known, _)| *known == cause) {
            *total = total.saturating_add(count);
        } else {
            self.errors.truncate(ERRORS_MAX - 1);
            self.errors.push((cause, count));
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(';').map(str::trim);
        let duration = Duration::from_millis(parts.next()?.parse().ok()?);
        let mut outage = Self { duration, errors: Vec::new() };
        for part in parts.take(ERRORS_MAX) {
            let (name, count) = part.split_once('=')?;
            outage.add(Cause::from_name(name).unwrap_or(Cause::Unknown), count.parse().ok()?);
        }
        Some(outage)
    }
}

const INSTANCE_HEADER: &str = "x-pico-agent";
const OUTAGE_HEADER: &str = "x-pico-outage";
/// The maximum number of different errors in an outage.
pub(super) const ERRORS_MAX: usize = 4;
