//! The HELLO frame, in which each side first announces its identity and limits. Its format is the
//! same in every protocol version.

use super::Identity;
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::varint::{self, Cursor};

/// The lowest and highest supported protocol versions.
const SUPPORTED_VERSION_RANGE: (u64, u64) = (1, 1);

/// The maximum length of an ID or software name, in bytes.
const NAME_MAX: usize = 255;

/// The protocol's upper bound on a stream's flow-control credit, in bytes. It applies to both the
/// initial window and the credit outstanding at any time.
pub(super) const CREDIT_MAX: u64 = 1 << 31;

/// The number of bytes by which a header block may exceed `Limits::head_bytes`. The slack is needed
/// because each proxy hop adds headers to a request that was within the limit.
const HEADER_BLOCK_SLACK_BYTES: usize = 4096;
/// The number of headers by which a header block may exceed `Limits::head_fields`, to allow for the
/// headers that proxy hops add.
const FIELDS_SLACK: usize = 16;

const SETTING_VERSION: u64 = 1;
const SETTING_MAX_STREAMS: u64 = 2;
const SETTING_WINDOW: u64 = 3;
const SETTING_MAX_HEADER_BLOCK: u64 = 4;
const SETTING_MAX_HEADERS: u64 = 5;
const SETTING_HEARTBEAT: u64 = 6;
const SETTING_ID: u64 = 7;
const SETTING_SOFTWARE: u64 = 8;
const KNOWN_SETTING_MAX: u64 = SETTING_SOFTWARE;
const SETTING_FEATURES: u64 = 9;

/// The default heartbeat interval, in milliseconds.
const DEFAULT_HEARTBEAT_MS: u16 = 10_000;

/// The feature flag that announces support for upgrade requests with a body.
const FEATURE_UPGRADE_BODY: &str = "upgrade-body";

/// The settings that one side announces in its HELLO and that its peer must respect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Settings {
    /// The maximum number of concurrent calls that the peer may open.
    pub(super) max_streams: usize,
    /// The initial receive window of each stream, in bytes.
    pub(super) initial_window: usize,
    /// The maximum size of a header block, in bytes.
    pub(super) max_header_block_bytes: usize,
    /// The maximum number of headers in a header block.
    pub(super) max_headers: usize,
    /// Whether this side accepts upgrade requests that have a body.
    pub(super) accepts_upgrade_body: bool,
    /// Whether this side uses the default heartbeat interval. Pings are never delayed under a
    /// custom interval, because the operator may depend on its exact value.
    pub(super) uses_default_heartbeat: bool,
}

impl Settings {
    /// Returns the settings that the local side announces to the peer.
    pub(super) fn local(limits: &Limits) -> Self {
        Self {
            max_streams: limits.streams,
            initial_window: limits.window_bytes,
            max_header_block_bytes: limits.head_bytes.saturating_add(HEADER_BLOCK_SLACK_BYTES),
            max_headers: Self::local_max_headers(limits),
            accepts_upgrade_body: true,
            uses_default_heartbeat: limits.heartbeat.as_millis()
                == u128::from(DEFAULT_HEARTBEAT_MS),
        }
    }

    /// Returns the maximum number of headers that the local side accepts in a header block.
    pub(super) const fn local_max_headers(limits: &Limits) -> usize {
        limits.head_fields.saturating_add(FIELDS_SLACK)
    }
}

/// The values that apply when the peer's HELLO omits a setting.
impl Default for Settings {
    fn default() -> Self {
        Self {
            max_streams: 100,
            initial_window: 64 * 1024,
            max_header_block_bytes: 68 * 1024,
            max_headers: 116,
            accepts_upgrade_body: false,
            uses_default_heartbeat: false,
        }
    }
}

/// Encodes the payload of the local HELLO frame.
pub(super) fn encode(me: &Identity, limits: &Limits) -> BytesMut {
    let settings = Settings::local(limits);
    let heartbeat = u64::try_from(limits.heartbeat.as_millis()).unwrap_or(u64::MAX);
    let mut out = BytesMut::new();
    put_numbers(&mut out, SETTING_VERSION, &[SUPPORTED_VERSION_RANGE.0, SUPPORTED_VERSION_RANGE.1]);
    put_numbers(&mut out, SETTING_MAX_STREAMS, &[varint::to_u64(settings.max_streams)]);
    put_numbers(&mut out, SETTING_WINDOW, &[varint::to_u64(settings.initial_window)]);
    put_numbers(
        &mut out,
        SETTING_MAX_HEADER_BLOCK,
        &[varint::to_u64(settings.max_header_block_bytes)],
    );
    put_numbers(&mut out, SETTING_MAX_HEADERS, &[varint::to_u64(settings.max_headers)]);
    put_numbers(&mut out, SETTING_HEARTBEAT, &[heartbeat.min(varint::VALUE_LIMIT - 1)]);
    put_name(&mut out, SETTING_ID, &me.id);
    put_name(&mut out, SETTING_SOFTWARE, &me.agent);
    put_value(&mut out, SETTING_FEATURES, FEATURE_UPGRADE_BODY.as_bytes());
    out
}

/// Decodes the peer's HELLO payload. Fails if the two sides have no protocol version in common.
pub(super) fn decode(payload: &[u8]) -> Result<(Identity, Settings), Reason> {
    let mut cursor = Cursor::new(payload);
    let mut identity = Identity::default();
    let mut settings = Settings::default();
    let mut versions = None;
    let mut seen = 0_u64;
    while !cursor.is_empty() {
        let key = cursor.read_varint()?;
        let value = cursor.read_length_prefixed()?;
        if key == SETTING_FEATURES {
            let mut names = value.split(|b| *b == b',');
            settings.accepts_upgrade_body |=
                names.any(|name| name == FEATURE_UPGRADE_BODY.as_bytes());
        }
        if !(SETTING_VERSION..=KNOWN_SETTING_MAX).contains(&key) {
            continue;
        }
        if seen & (1 << key) != 0 {
            return Err(Reason::BadFrame);
        }
        seen |= 1 << key;
        match key {
            SETTING_VERSION => versions = Some(parse_range(value)?),
            SETTING_MAX_STREAMS => settings.max_streams = parse_number(value)?,
            SETTING_WINDOW => settings.initial_window = parse_number(value)?,
            SETTING_MAX_HEADER_BLOCK => settings.max_header_block_bytes = parse_number(value)?,
            SETTING_MAX_HEADERS => settings.max_headers = parse_number(value)?,
            SETTING_HEARTBEAT => {
                settings.uses_default_heartbeat =
                    parse_number(value)? == usize::from(DEFAULT_HEARTBEAT_MS);
            }
            SETTING_ID => identity.id = parse_name(value)?,
            SETTING_SOFTWARE => identity.agent = parse_name(value)?,
            _ => return Err(Reason::BadFrame),
        }
    }
    if varint::to_u64(settings.initial_window) > CREDIT_MAX {
        return Err(Reason::BadFrame);
    }
    let (min, max) = versions.ok_or(Reason::BadFrame)?;
    if min > SUPPORTED_VERSION_RANGE.1 || max < SUPPORTED_VERSION_RANGE.0 {
        return Err(Reason::VersionMismatch);
    }
    Ok((identity, settings))
}

fn put_numbers(out: &mut BytesMut, key: u64, numbers: &[u64]) {
    let mut value = BytesMut::new();
    for number in numbers {
        varint::put(&mut value, *number);
    }
    put_value(out, key, &value);
}

fn put_value(out: &mut BytesMut, key: u64, value: &[u8]) {
    varint::put(out, key);
    varint::put_length_prefixed(out, value);
}

/// Appends a display name, truncated to the length limit and stripped of control characters.
fn put_name(out: &mut BytesMut, key: u64, name: &str) {
    let mut clean: String = name.chars().filter(|c| !c.is_control()).collect();
    clean.truncate(clean.floor_char_boundary(NAME_MAX));
    put_value(out, key, clean.as_bytes());
}

fn parse_range(value: &[u8]) -> Result<(u64, u64), Reason> {
    let mut cursor = Cursor::new(value);
    let min = cursor.read_varint()?;
    let max = cursor.read_varint()?;
    cursor.finish()?;
    if min <= max { Ok((min, max)) } else { Err(Reason::BadFrame) }
}

fn parse_number(value: &[u8]) -> Result<usize, Reason> {
    varint::read_whole(value).map(varint::to_usize)
}

fn parse_name(value: &[u8]) -> Result<String, Reason> {
    let text = core::str::from_utf8(value).map_err(|_| Reason::BadFrame)?;
    if value.len() > NAME_MAX || text.chars().any(char::is_control) {
        return Err(Reason::BadFrame);
    }
    Ok(String::from(text))
}
