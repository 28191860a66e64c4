//! Fuzzes the codec of replicated records.

use pico_core::gossip::directory::Op;
use pico_core::internal::records::{Page, Push, Record, Request, WriteLockRequest};
use pico_core::internal::server::DirectoryEntry;
use pico_core::routing::EndpointId;

/// Checks that each message has only one encoding, on which the digest of the records depends.
pub(super) fn packets(data: &[u8]) {
    if let Ok(request) = Request::decode(data) {
        assert_eq!(request.encode(), data);
    }
    if let Ok(request) = WriteLockRequest::decode(data) {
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
    let decode = |endpoint, weight| DirectoryEntry::decode(Op { endpoint, weight });
    if let Some(entry) = EndpointId::parse(data).ok().and_then(|name| decode(name, 1)) {
        let Some((endpoint, 1)) = entry.clone().encode().pop() else {
            panic!("{entry:?} has changed its weight");
        };
        assert_eq!(decode(endpoint, 1), Some(entry));
    }
}
