//! The `_acme-challenge` zones, and the responses to DNS queries for them (RFC 1035 and, for EDNS,
//! RFC 6891).
//!
//! The shell's `simple-dns` cannot serve as the codec of a server. Version 0.13 rejects queries for
//! record types that it does not know, misplaces the EDNS version and the extended response code,
//! and allocates memory for as many records as a header claims.

use crate::basics::prelude::*;

/// The zones for which a node is authoritative, with their pending challenges. All names are in
/// lowercase wire format.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Zones {
    apexes: BTreeSet<Vec<u8>>,
    /// The target of the NS records. The default is the parent of each zone.
    name_server: Option<Vec<u8>>,
    /// The TXT values by name.
    txt_values: BTreeMap<Vec<u8>, BTreeSet<String>>,
}

/// A response in its complete form, and in the form that sends the client to TCP.
pub(super) struct Response {
    pub(super) complete: Vec<u8>,
    /// Has no records and is never longer than the query.
    pub(super) truncated: Vec<u8>,
}

/// A well-formed query.
struct Query<'a> {
    /// The question section as it was sent, so that a response repeats its mixed case.
    question: &'a [u8],
    name: Vec<u8>,
    kind: u16,
    class: u16,
    /// The EDNS version and flags, if the query has an OPT record.
    edns: Option<(u8, u16)>,
}

/// The outcome of a query.
#[derive(Default)]
struct Records {
    code: u8,
    answers: Vec<Vec<u8>>,
    authority: Option<Vec<u8>>,
}

impl Zones {
    /// Creates the zone `_acme-challenge.NAME` for each name or wildcard.
    pub fn new<'a>(names: impl IntoIterator<Item = &'a str>, name_server: Option<&str>) -> Self {
        let apex = |name: &str| {
            [CHALLENGE_LABEL, &encode_name(name.strip_prefix("*.").unwrap_or(name))].concat()
        };
        let apexes = names.into_iter().map(apex).collect();
        let name_server = name_server.map(encode_name);
        Self { apexes, name_server, txt_values: BTreeMap::new() }
    }

    /// Adds a TXT record. `name` starts with `_acme-challenge.`.
    pub fn add(&mut self, name: &str, value: &str) {
        self.txt_values.entry(encode_name(name)).or_default().insert(value.into());
    }

    /// Builds the response to a message, or returns `None` if the message is not a query.
    pub(super) fn respond(&self, message: &[u8]) -> Option<Response> {
        let (header, body) = message.split_first_chunk::<HEADER_BYTES>()?;
        let [id_high, id_low, flags, .., _] = *header;
        if flags & RESPONSE_FLAG != 0 {
            return None;
        }
        let query = Query::parse(header, body);
        let records = match &query {
            _ if flags & OPCODE_MASK != 0 => Records::error(NOTIMP),
            None => Records::error(FORMERR),
            Some(Query { edns: Some((1.., _)), .. }) => Records::error(BADVERS),
            Some(query) => self.look_up(query),
        };
        let authoritative = if records.code == NOERROR { AUTHORITATIVE } else { 0 };
        let flags = RESPONSE_FLAG | flags & (OPCODE_MASK | RECURSION_DESIRED) | authoritative;
        let write = |flags: u8, answers: &[Vec<u8>], authority: &[Vec<u8>]| {
            let edns = query.as_ref().and_then(|query| query.edns);
            let mut out = Vec::from([id_high, id_low, flags, records.code & 0xf]);
            for count in [query.iter().len(), answers.len(), authority.len(), edns.iter().len()] {
                out.extend(encode_length(count));
            }
            out.extend(query.iter().flat_map(|query| query.question));
            out.extend(answers.iter().chain(authority).flatten());
            if let Some((_, flags)) = edns {
                out.push(0);
                let extended_code = u16::from(records.code >> 4) << 8;
                for field in [OPT, EDNS_PAYLOAD_BYTES, extended_code, flags & DNSSEC_OK, 0] {
                    out.extend(field.to_be_bytes());
                }
            }
            out
        };
        Some(Response {
            complete: write(flags, &records.answers, records.authority.as_slice()),
            truncated: write(flags | TRUNCATED, &[], &[]),
        })
    }

    fn look_up(&self, query: &Query<'_>) -> Records {
        let name = query.name.as_slice();
        let apex = core::iter::successors(Some(name), |name| parent_name(name))
            .find(|name| self.apexes.contains(*name));
        let Some(apex) =
            apex.filter(|_| query.class == CLASS_IN && !ZONE_TRANSFER_TYPES.contains(&query.kind))
        else {
            return Records::error(REFUSED);
        };
        // Names in records point into the question, which keeps responses small.
        let start = name.len() - apex.len();
        let domain = compression_pointer(start + CHALLENGE_LABEL.len());
        let server = self.name_server.as_deref().unwrap_or(&domain);
        let timers = SOA_FIELDS.map(u32::to_be_bytes);
        let soa =
            encode_record(start, SOA, TTL, &[server, &domain, timers.as_flattened()].concat());
        let answers = match (query.kind, start) {
            (TXT, _) => {
                // `DOMAIN.ZONE` has the values of `_acme-challenge.DOMAIN`, as a target for CNAMEs.
                let alias =
                    name.get(..start).map(|domain| [CHALLENGE_LABEL, domain, &[0]].concat());
                let key = alias.as_deref().filter(|_| start > 0).unwrap_or(name);
                let values = self.txt_values.get(key).into_iter().flatten().take(TXT_VALUES_MAX);
                values.filter_map(|value| text_record(value)).collect()
            }
            // A subset of the records is a valid response to ANY (RFC 8482).
            (SOA | ANY, 0) => Vec::from([soa.clone()]),
            (NS, 0) => Vec::from([encode_record(0, NS, NS_TTL, server)]),
            // Never NXDOMAIN, which a resolver would apply to all names below (RFC 8020).
            _ => Vec::new(),
        };
        Records { code: NOERROR, authority: answers.is_empty().then_some(soa), answers }
    }
}

impl<'a> Query<'a> {
    /// Parses a message with one question, and no record other than OPT.
    fn parse(header: &[u8; HEADER_BYTES], body: &'a [u8]) -> Option<Self> {
        let [_, _, _, _, 0, 1, 0, 0, 0, 0, 0, additional @ (0 | 1)] = *header else { return None };
        let mut rest = body;
        while *rest.first()? != 0 {
            rest = parent_name(rest)?;
        }
        let name =
            body.get(..=body.len() - rest.len()).filter(|name| name.len() <= NAME_BYTES_MAX)?;
        let (question, rest) = body.split_at_checked(name.len() + 4)?;
        let [kind_high, kind_low, class_high, class_low] = *question.last_chunk()?;
        let edns = match (additional, rest) {
            (0, _) => None,
            (_, [0, 0, 41, _, _, _, version, flags_high, flags_low, high, low, options @ ..])
                if options.len() >= usize::from(u16::from_be_bytes([*high, *low])) =>
            {
                Some((*version, u16::from_be_bytes([*flags_high, *flags_low])))
            }
            _ => return None,
        };
        Some(Self {
            question,
            // Label lengths are below 64, so they are not letters.
            name: name.to_ascii_lowercase(),
            kind: u16::from_be_bytes([kind_high, kind_low]),
            class: u16::from_be_bytes([class_high, class_low]),
            edns,
        })
    }
}

impl Records {
    fn error(code: u8) -> Self {
        Self { code, ..Self::default() }
    }
}

/// Removes the first label of a name. Returns `None` for the root and for a compressed name.
fn parent_name(name: &[u8]) -> Option<&[u8]> {
    let (length, rest) = name.split_first().filter(|(length, _)| (1..64).contains(*length))?;
    rest.get(usize::from(*length)..)
}

/// Converts a valid host name to wire format.
fn encode_name(name: &str) -> Vec<u8> {
    let mut out = Vec::new();
    for label in name.split('.') {
        out.push(u8::try_from(label.len()).unwrap_or(u8::MAX));
        out.extend(label.bytes().map(|byte| byte.to_ascii_lowercase()));
    }
    out.push(0);
    out
}

fn text_record(value: &str) -> Option<Vec<u8>> {
    Some(encode_record(
        0,
        TXT,
        TTL,
        &[&[u8::try_from(value.len()).ok()?], value.as_bytes()].concat(),
    ))
}

/// Encodes a record whose owner is the question's name from the offset `owner` on.
fn encode_record(owner: usize, kind: u16, ttl: u32, data: &[u8]) -> Vec<u8> {
    let head = [compression_pointer(owner), kind.to_be_bytes(), CLASS_IN.to_be_bytes()];
    [head.as_flattened(), &ttl.to_be_bytes(), &encode_length(data.len()), data].concat()
}

/// Returns a compression pointer to an offset in the question's name.
fn compression_pointer(offset: usize) -> [u8; 2] {
    encode_length(0xc000 + HEADER_BYTES + offset)
}

/// Encodes a length or a count.
pub(super) fn encode_length(count: usize) -> [u8; 2] {
    u16::try_from(count).expect("the sizes of names and records are bounded").to_be_bytes()
}

const CHALLENGE_LABEL: &[u8] = b"\x0f_acme-challenge";
const HEADER_BYTES: usize = 12;
const NAME_BYTES_MAX: usize = 255;
/// The maximum number of TXT values in a response. A name and its wildcard need one each.
const TXT_VALUES_MAX: usize = 16;
/// The size of UDP messages that the responder advertises.
const EDNS_PAYLOAD_BYTES: u16 = 1_200;
/// The TTL of challenges and of empty responses, in seconds. A retry must not see cached values.
const TTL: u32 = 1;
const NS_TTL: u32 = 60;
/// The serial number, the timers for secondary servers (which cannot exist), and the negative TTL.
const SOA_FIELDS: [u32; 5] = [1, 3_600, 600, 86_400, TTL];

// Flags in the header's third byte, and in OPT.
const RESPONSE_FLAG: u8 = 0x80;
const OPCODE_MASK: u8 = 0x78;
const AUTHORITATIVE: u8 = 0x04;
const TRUNCATED: u8 = 0x02;
const RECURSION_DESIRED: u8 = 0x01;
const DNSSEC_OK: u16 = 0x8000;

// Response codes.
const NOERROR: u8 = 0;
const FORMERR: u8 = 1;
const NOTIMP: u8 = 4;
const REFUSED: u8 = 5;
const BADVERS: u8 = 16;

// The class, and record types.
const CLASS_IN: u16 = 1;
const NS: u16 = 2;
const SOA: u16 = 6;
const TXT: u16 = 16;
const OPT: u16 = 41;
const ZONE_TRANSFER_TYPES: [u16; 2] = [251, 252];
const ANY: u16 = 255;
