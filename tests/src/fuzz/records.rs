//! Fuzzes the codec of replicated records.

use pico_core::internal::records::{Page, Push, Record, Request, Summary};
use pico_core::routing::EndpointId;

/// Checks that each message has only one encoding, on which the digest of the records depends.
pub(super) fn packets(data: &[u8]) {
    if let Ok(request) = Request::decode(data) {
        assert_eq!(request.encode(), data);
    }
    if let Ok(page) = Page::decode(data) {
        assert_eq!(page.encode(), data);
    }
    if let Ok(push) = Push::decode(data) {
        assert_eq!(push.encode(), data);
    }
    if let Ok(records) = Record::decode_all(data) {
        let mut encoded = Vec::new();
        for record in &records {
            record.encode(&mut encoded);
        }
        assert_eq!(encoded, data);
    }
    if let Some(summary) = EndpointId::parse(data).ok().as_ref().and_then(Summary::read) {
        assert_eq!(Summary::read(&summary.entry()), Some(summary));
    }
}
