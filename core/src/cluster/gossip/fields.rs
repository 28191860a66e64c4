//! Encoding and decoding of the fields of gossip messages.

use super::directory::Op;
use super::member::{METADATA_BYTES_MAX, METADATA_MAX, Member, NodeId, State};
use super::wire::{COUNTER_MAX, Malformed};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::varint::{self, Cursor};
use crate::routing::EndpointId;
use bytes::{BufMut, BytesMut};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Chainable methods that append message fields to a buffer.
pub(super) trait PutFields: BufMut + Sized {
    fn put_byte(&mut self, byte: u8) -> &mut Self {
        self.put_u8(byte);
        self
    }

    fn put_fixed_u64(&mut self, long: u64) -> &mut Self {
        self.put_u64(long);
        self
    }

    fn put_varint(&mut self, number: u64) -> &mut Self {
        varint::put(self, number);
        self
    }

    fn put_text(&mut self, text: &str) -> &mut Self {
        varint::put_length_prefixed(self, text.as_bytes());
        self
    }

    fn put_address(&mut self, addr: &SocketAddr) -> &mut Self {
        match addr.ip() {
            IpAddr::V4(ip) => self.put_byte(4).put_slice(&ip.octets()),
            IpAddr::V6(ip) => self.put_byte(6).put_slice(&ip.octets()),
        }
        self.put_u16(addr.port());
        self
    }

    fn put_member(&mut self, member: &Member) -> &mut Self {
        self.put_fixed_u64(member.boot.0)
            .put_varint(member.generation)
            .put_varint(member.incarnation);
        self.put_byte(member.state.byte()).put_address(&member.addr);
        self.put_byte(member.versions.0).put_byte(member.versions.1).put_text(member.id.as_str());
        member.metadata.iter().fold(self, |out, (key, value)| out.put_byte(*key).put_text(value))
    }

    fn put_ops(&mut self, ops: &[Op]) -> &mut Self {
        ops.iter().fold(self, |out, op| out.put_byte(op.weight).put_text(op.endpoint.as_str()))
    }
}

impl PutFields for BytesMut {}

pub(super) fn read_fixed_u64(from: &mut Cursor<'_>) -> Result<u64, Malformed> {
    Ok(u64::from_be_bytes(from.read_array()?))
}

pub(super) fn read_instance_id_or_any(from: &mut Cursor<'_>) -> Result<InstanceId, Malformed> {
    read_fixed_u64(from).map(InstanceId)
}

pub(super) fn read_instance_id(from: &mut Cursor<'_>) -> Result<InstanceId, Malformed> {
    let instance = read_instance_id_or_any(from)?;
    if instance == InstanceId(0) { Err(Malformed) } else { Ok(instance) }
}

/// Reads a monotonic counter, and rejects values so large that incrementing could overflow.
pub(super) fn read_counter(from: &mut Cursor<'_>) -> Result<u64, Malformed> {
    let number = from.read_varint()?;
    if number < COUNTER_MAX { Ok(number) } else { Err(Malformed) }
}

pub(super) fn read_state(from: &mut Cursor<'_>) -> Result<State, Malformed> {
    let byte = from.read_u8()?;
    State::ALL.into_iter().find(|state| state.byte() == byte).ok_or(Malformed)
}

pub(super) fn read_address(from: &mut Cursor<'_>) -> Result<SocketAddr, Malformed> {
    let ip = match from.read_u8()? {
        4 => IpAddr::V4(Ipv4Addr::from(from.read_array::<4>()?)),
        6 => IpAddr::V6(Ipv6Addr::from(from.read_array::<16>()?)),
        _ => return Err(Malformed),
    };
    let port = u16::from_be_bytes(from.read_array::<2>()?);
    if ip.is_unspecified() || ip.is_multicast() || port == 0 {
        return Err(Malformed);
    }
    Ok(SocketAddr::new(ip, port))
}

pub(super) fn read_member(from: &mut Cursor<'_>) -> Result<Member, Malformed> {
    let mut member = Member {
        boot: read_instance_id(from)?,
        generation: read_counter(from)?,
        incarnation: read_counter(from)?,
        state: read_state(from)?,
        addr: read_address(from)?,
        versions: (from.read_u8()?, from.read_u8()?),
        id: NodeId::parse(from.read_length_prefixed()?)?,
        metadata: Vec::new(),
    };
    while !from.is_empty() {
        let key = from.read_u8()?;
        let value = core::str::from_utf8(from.read_length_prefixed()?).map_err(|_| Malformed)?;
        if member.metadata.len() == METADATA_MAX || value.len() > METADATA_BYTES_MAX {
            return Err(Malformed);
        }
        member.metadata.push((key, Arc::from(String::from(value))));
    }
    Ok(member)
}

pub(super) fn read_ops(from: &mut Cursor<'_>) -> Result<Vec<Op>, Malformed> {
    let mut ops = Vec::new();
    while !from.is_empty() {
        let weight = from.read_u8()?;
        ops.push(Op { weight, endpoint: parse_endpoint(from.read_length_prefixed()?)? });
    }
    Ok(ops)
}

/// Parses an endpoint name, which must already be lowercase on the wire.
pub(super) fn parse_endpoint(name: &[u8]) -> Result<EndpointId, Malformed> {
    if name.iter().any(u8::is_ascii_uppercase) {
        return Err(Malformed);
    }
    EndpointId::parse(name).map_err(|_| Malformed)
}
