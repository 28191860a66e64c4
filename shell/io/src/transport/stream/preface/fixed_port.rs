//! The preface that assigns the connections of a fixed port to its TCP endpoint
//! (`spec/tcp.md`).

use super::{ConnectionMetadata, Preface, Verdict};
use pico_core::routing::EndpointId;

/// Assigns every connection to this endpoint. It does not wait for the client, because the service
/// may speak first.
#[derive(Debug)]
pub(crate) struct FixedEndpoint(pub(crate) EndpointId);

impl Preface for FixedEndpoint {
    fn limit(&self) -> usize {
        1
    }

    fn inspect(&self, _: &[u8], facts: &mut ConnectionMetadata) -> Verdict {
        facts.info.endpoint = Some(self.0.clone());
        Verdict::Continue(0)
    }
}
