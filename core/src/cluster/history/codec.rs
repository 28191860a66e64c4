//! The encoding of an endpoint's history (`spec/objects.md`), and its basic types.

use super::agent_report::ERRORS_MAX;
use super::entry::{Agent, Entry, Kind, TEXT_MAX, TokenTimes};
use super::log::Log;
use super::notification::{DeliveryState, Notification};
use super::{Cause, MILLIS_MAX, Millis};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::varint::{self, Cursor};

/// Builds the value of a record.
#[derive(Default)]
pub(super) struct Writer(pub(super) Vec<u8>);

impl Writer {
    pub(super) fn new() -> Self {
        Self(Vec::from([FORMAT_VERSION]))
    }

    pub(super) fn write_u8(&mut self, byte: u8) {
        self.0.push(byte);
    }

    pub(super) fn write_varint(&mut self, number: u64) {
        varint::put(&mut self.0, number.min(MILLIS_MAX));
    }

    pub(super) fn write_count(&mut self, count: usize) {
        self.write_varint(varint::to_u64(count));
    }

    pub(super) fn write_optional(&mut self, number: Option<u64>) {
        self.write_varint(number.map_or(0, |number| number + 1));
    }

    pub(super) fn id(&mut self, id: u64) {
        self.0.extend(id.to_be_bytes());
    }

    pub(super) fn write_text(&mut self, text: &str) {
        varint::put_length_prefixed(&mut self.0, text.as_bytes());
    }

    pub(super) fn write_address(&mut self, address: IpAddr) {
        match address {
            IpAddr::V4(address) => varint::put_length_prefixed(&mut self.0, &address.octets()),
            IpAddr::V6(address) => varint::put_length_prefixed(&mut self.0, &address.octets()),
        }
    }

    pub(super) fn write_cause(&mut self, cause: Option<Cause>) {
        self.write_u8(cause.map_or(0, Cause::code));
    }
}

/// Reads the value of a record. Each method returns `None` if the value is malformed.
pub(super) struct Reader<'a>(Cursor<'a>);

impl<'a> Reader<'a> {
    pub(super) fn new(value: &'a [u8]) -> Option<Self> {
        value.strip_prefix(&[FORMAT_VERSION]).map(|rest| Self(Cursor::new(rest)))
    }

    pub(super) fn read_u8(&mut self) -> Option<u8> {
        self.0.read_u8().ok()
    }

    /// Reads a number, which is small enough that sums of a few cannot overflow.
    pub(super) fn read_varint(&mut self) -> Option<u64> {
        self.0.read_varint().ok().filter(|number| *number <= MILLIS_MAX)
    }

    pub(super) fn id(&mut self) -> Option<u64> {
        self.0.read_array().ok().map(u64::from_be_bytes)
    }

    pub(super) fn read_text(&mut self) -> Option<String> {
        let bytes = self.0.read_length_prefixed().ok().filter(|bytes| bytes.len() <= TEXT_MAX)?;
        core::str::from_utf8(bytes).ok().map(String::from)
    }

    pub(super) fn read_address(&mut self) -> Option<IpAddr> {
        let bytes = self.0.read_length_prefixed().ok()?;
        let v6 = || <[u8; 16]>::try_from(bytes).map(IpAddr::from);
        <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| v6()).ok()
    }

    /// Reads a count, and then that many items.
    pub(super) fn read_list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        (0..self.read_varint()?).map(|_| item(self)).collect()
    }

    fn read_indexed<'b, T>(&mut self, table: &'b [T]) -> Option<&'b T> {
        table.get(varint::to_usize(self.read_varint()?))
    }
}

/// Converts the result of [`Writer::write_cause`].
pub(super) fn optional_cause(code: u8) -> Option<Cause> {
    (code != 0).then(|| Cause::from_code(code))
}

impl Log {
    pub(super) fn encode(&self) -> Vec<u8> {
        let nodes: BTreeSet<_> = self.entries.iter().map(|entry| entry.node).collect();
        let agents: BTreeSet<_> = self.entries.iter().map(|entry| &*entry.agent).collect();
        let nodes = Vec::from_iter(nodes);
        let agents = Vec::from_iter(agents);
        let mut out = Writer::new();
        out.write_varint(self.trimmed_until);
        out.write_count(self.notification.iter().len());
        self.notification.inspect(|notice| notice.encode(&mut out));
        out.write_count(nodes.len());
        for node in &nodes {
            out.id(node.0);
        }
        out.write_count(agents.len());
        for agent in &agents {
            agent.encode(&mut out);
        }
        out.write_count(self.entries.len());
        for entry in &self.entries {
            out.write_count(nodes.partition_point(|node| *node < entry.node));
            out.write_count(agents.partition_point(|agent| **agent < *entry.agent));
            entry.encode(&mut out);
        }
        if self.epoch > 0 {
            out.write_varint(self.epoch);
        }
        out.0
    }

    pub(super) fn decode(value: &[u8]) -> Option<Self> {
        let mut from = Reader::new(value)?;
        let trimmed_until = from.read_varint()?;
        let notification = from.read_list(Notification::decode)?.pop();
        let nodes = from.read_list(|from| from.id().map(InstanceId))?;
        let agents = from.read_list(|from| Agent::decode(from).map(Arc::new))?;
        let entries = from.read_list(|from| {
            let node = *from.read_indexed(&nodes)?;
            let agent = Arc::clone(from.read_indexed(&agents)?);
            Entry::decode(from, node, agent)
        })?;
        let epoch = from.read_varint().unwrap_or(0);
        Some(Self { entries, trimmed_until, notification, epoch })
    }
}

impl Agent {
    /// Returns an upper bound on the encoded size.
    pub(super) const fn max_encoded_len(&self) -> usize {
        let address = if self.address.is_ipv4() { 5 } else { 17 };
        14 + address + self.name.len() + self.version.len() + self.subject.len()
    }

    fn encode(&self, out: &mut Writer) {
        out.id(self.instance);
        out.write_address(self.address);
        for text in [&self.name, &self.version, &self.subject] {
            out.write_text(text);
        }
    }

    fn decode(from: &mut Reader<'_>) -> Option<Self> {
        let instance = from.id()?;
        let address = from.read_address()?;
        let name = from.read_text()?;
        let version = from.read_text()?;
        let subject = from.read_text()?;
        Some(Self { instance, address, name, version, subject })
    }
}

impl Kind {
    const ALL: [Self; 5] =
        [Self::Tunnel, Self::Paused, Self::Unhealthy, Self::Refused, Self::Outage];

    pub(super) const fn code(self) -> u8 {
        match self {
            Self::Tunnel => 0,
            Self::Paused => 1,
            Self::Unhealthy => 2,
            Self::Refused => 3,
            Self::Outage => 4,
        }
    }
}

impl Entry {
    /// Returns an upper bound on the encoded size, without the node and the agent.
    pub(super) fn max_encoded_len(&self) -> usize {
        let mut out = Writer(Vec::with_capacity(64));
        self.encode(&mut out);
        out.0.len() + 4
    }

    fn encode(&self, out: &mut Writer) {
        out.write_u8(self.kind.code());
        for number in [
            self.serial,
            self.revision,
            self.count,
            self.first_started_at,
            self.last_started_at - self.first_started_at,
        ] {
            out.write_varint(number);
        }
        out.write_optional(self.end.map(|end| end - self.last_started_at));
        out.write_cause(self.cause);
        out.write_optional(self.token.map(|token| token.expires));
        self.token.inspect(|token| out.write_varint(token.warning_period));
        out.write_count(self.errors.len());
        for (cause, count) in &self.errors {
            out.write_cause(Some(*cause));
            out.write_varint(u64::from(*count));
        }
    }

    fn decode(from: &mut Reader<'_>, node: InstanceId, agent: Arc<Agent>) -> Option<Self> {
        let kind = *Kind::ALL.get(usize::from(from.read_u8()?))?;
        let serial = from.read_varint()?;
        let revision = from.read_varint()?;
        let count = from.read_varint()?;
        let first_started_at: Millis = from.read_varint()?;
        let last = first_started_at + from.read_varint()?;
        let end = from.read_varint()?.checked_sub(1).map(|length| last + length);
        let cause = optional_cause(from.read_u8()?);
        let token = match from.read_varint()?.checked_sub(1) {
            Some(expires) => Some(TokenTimes { expires, warning_period: from.read_varint()? }),
            None => None,
        };
        let error = |from: &mut Reader<'_>| {
            Some((Cause::from_code(from.read_u8()?), from.read_varint()?.try_into().ok()?))
        };
        let errors = from.read_list(error).filter(|errors| errors.len() <= ERRORS_MAX)?;
        let entry = Self {
            node,
            serial,
            revision,
            kind,
            agent,
            first_started_at,
            last_started_at: last,
            count,
            end,
            cause,
            token,
            errors,
        };
        (count > 0).then_some(entry)
    }
}

impl DeliveryState {
    const ALL: [Self; 4] = [Self::Unsent, Self::Canceled, Self::Attempted, Self::Done];

    const fn code(self) -> u8 {
        match self {
            Self::Unsent => 0,
            Self::Canceled => 1,
            Self::Attempted => 2,
            Self::Done => 3,
        }
    }
}

impl Notification {
    fn encode(&self, out: &mut Writer) {
        out.write_varint(self.version);
        out.write_u8(self.delivery_state.code());
        out.id(self.author.0);
        out.write_varint(self.created);
        out.write_varint(self.outage_count);
        out.id(self.id);
        out.write_varint(self.offline_since);
        out.write_cause(Some(self.cause));
        out.write_optional(self.recovered_at);
    }

    fn decode(from: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            version: from.read_varint()?,
            delivery_state: *DeliveryState::ALL.get(usize::from(from.read_u8()?))?,
            author: InstanceId(from.id()?),
            created: from.read_varint()?,
            outage_count: from.read_varint()?,
            id: from.id()?,
            offline_since: from.read_varint()?,
            cause: Cause::from_code(from.read_u8()?),
            recovered_at: from.read_varint()?.checked_sub(1),
        })
    }
}

/// The first byte of every value.
const FORMAT_VERSION: u8 = 1;
