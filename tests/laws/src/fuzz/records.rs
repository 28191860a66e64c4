//! Fuzzes the codec of replicated records.

use pico_core::gossip::directory::{Op, Replica, RingLimits};
use pico_core::id::InstanceId;
use pico_core::internal::records::{Page, Push, Record, Request, WriteLockRequest};
use pico_core::internal::server::{DirectoryDecoder, DirectoryEntry};
use pico_core::routing::{EndpointId, Peers};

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
    if let Ok(name) = EndpointId::parse(data) {
        check_directory_entry(name);
    }
}

/// Checks that whatever a name in a directory decodes to is encoded as one equivalent name.
fn check_directory_entry(name: EndpointId) {
    let entries = decode_directory(name);
    let mut encoded: Vec<_> = entries.iter().cloned().flat_map(DirectoryEntry::encode).collect();
    encoded.retain(|(_, weight)| *weight > 0);
    assert_eq!(encoded.len(), usize::from(!entries.is_empty()), "{entries:?}");
    for (name, weight) in encoded {
        assert_eq!(weight, 1, "{entries:?} has changed its weight");
        assert_eq!(decode_directory(name), entries);
    }
}

/// Decodes a directory that has only this name, with the weight 1.
fn decode_directory(endpoint: EndpointId) -> Vec<DirectoryEntry> {
    let mut directory = Replica::new(RingLimits { bytes: 0, ops: 0 });
    let mut changes = Vec::new();
    directory.apply(1, [Op { endpoint, weight: 1 }], &mut changes).expect("the log has no gap");
    let mut decoder = DirectoryDecoder::default();
    let entries = decoder.decode(InstanceId(1), changes, &Peers::new(), &|_| Some(&directory));
    entries.into_iter().map(|(_, entry)| entry).collect()
}
