//! The `Vary` header of responses whose endpoint was not selected by the URL (`spec/routing.md`).

use crate::basics::prelude::*;
use crate::node::model::config::NodeConfig;
use crate::protocols::head::{Fields, RequestHead, ResponseHead, valid_name};
use crate::routing::HEADER;

/// What selected the endpoint of a request, besides the URL that a cache uses as its key.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Vary {
    /// Only the URL.
    #[default]
    Nothing,
    /// The `x-pico-endpoint` header.
    EndpointHeader,
    /// An absolute-form target that contradicts `Host`. A cache could use either as its key.
    AbsoluteTarget,
}

impl Vary {
    /// Classifies a request as it was received, before its headers are rewritten.
    pub(super) fn from_request(head: &RequestHead, config: &NodeConfig) -> Self {
        if config.selects_by_header(&head.fields) {
            Self::EndpointHeader
        } else if let Ok(Some(absolute)) = head.absolute()
            && head.fields.all("host").any(|host| !host.eq_ignore_ascii_case(absolute.authority))
        {
            Self::AbsoluteTarget
        } else {
            Self::Nothing
        }
    }

    /// Marks a final response, so that a cache does not serve it to other requests for the URL.
    pub(super) fn apply(self, head: &mut ResponseHead) {
        match self {
            Self::Nothing => {}
            _ if head.status.is_informational() => {}
            Self::EndpointHeader => add(&mut head.fields, HEADER.as_bytes()),
            Self::AbsoluteTarget => add(&mut head.fields, ANY),
        }
    }
}

/// Adds `name` to `Vary` (RFC 9110, section 12.5.5).
///
/// The result is a single header, because some caches read only one. Malformed elements are
/// removed, because a service could otherwise hide `name` from a cache, such as behind a quote.
fn add(fields: &mut Fields, name: &[u8]) {
    if fields.get("vary").is_none() {
        return fields.push(b"Vary", name);
    }
    let listed = fields.all("vary").flat_map(|list| list.split(|byte| *byte == b','));
    let others = listed.map(<[u8]>::trim_ascii);
    let others = others.filter(|other| valid_name(other) && !other.eq_ignore_ascii_case(name));
    let names: Vec<&[u8]> = others.chain([name]).collect();
    let value = if names.contains(&ANY) { ANY.to_vec() } else { names.join(&b", "[..]) };
    fields.set(b"Vary", &value);
}

/// The value of `Vary` that matches no later request.
const ANY: &[u8] = b"*";
