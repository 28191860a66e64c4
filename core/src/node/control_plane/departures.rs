//! Keeps the records of departed nodes true (`spec/objects.md`).

use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::departures;
use crate::cluster::gossip::Member;
use crate::cluster::records::{self, Kind, NEVER_EXPIRES, Record};
use crate::node::model::stored_state::IDENTITY_KEY;

/// Stores the address and the ID of this node, which is `me`. If the previous run on this disk had
/// another address, the other nodes cannot recognize the restart, so that run's departure is
/// recorded.
///
/// A node with seeds first waits for another member, because its disk could be a copy of a
/// running node's, which must be able to refute the departure.
pub(super) fn retire_previous_run(records: &mut records::Machine, me: &Member) {
    if !records.has_storage() {
        return;
    }
    let own_address = me.addr.to_string();
    let identity = format!("{own_address} {}", me.id);
    let stored = records.get(Kind::LOCAL, IDENTITY_KEY).unwrap_or_default();
    let previous = String::from_utf8_lossy(stored).into_owned();
    if previous == identity {
        return;
    }
    // If a write fails, the previous run is reported as dead until the operator forgets it.
    if let Some((address, id)) = previous.split_once(' ')
        && address != own_address
    {
        let expires = records.unix_time().as_unix() + RETIREMENT_SECONDS;
        _ = departures::record(records, address, id, UnixTime::from_unix(expires));
    }
    _ = records.put(Kind::LOCAL, IDENTITY_KEY, identity.as_bytes(), NEVER_EXPIRES);
}

/// Deletes a record that states that the node at this node's address is gone.
pub(super) fn refute_own(records: &mut records::Machine, me: &Member, record: &Record) {
    if me.addr.to_string() == record.key_text() {
        delete(records, &record.key);
    }
}

fn delete(records: &mut records::Machine, key: &[u8]) {
    let deleted = records.delete(Kind::DEPARTURE, key);
    debug_assert!(deleted.is_ok(), "a tombstone needs no more space");
}

/// How long the departure of a previous run is kept. It outlasts that run's traces in gossip.
const RETIREMENT_SECONDS: u64 = 3 * 24 * 60 * 60;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::seed::Seed;
    use crate::basics::time::Instant;
    use crate::cluster::gossip;
    use crate::node::control_plane::test_kit::{address, empty_records, member_config};

    #[test]
    fn previous_address_is_vacated() {
        let settings = member_config().gossip;
        let first = gossip::Machine::new(Instant::ZERO, settings, &Seed::from_u64(1)).me().clone();
        let moved = Member { addr: address(2), ..first.clone() };
        let mut records = empty_records();
        records.enable_storage();
        retire_previous_run(&mut records, &first);
        let stored = records.summary();
        retire_previous_run(&mut records, &first);
        assert_eq!(records.summary(), stored);
        retire_previous_run(&mut records, &moved);
        assert!(departures::is_vacated(&records, &first.addr.to_string()));
    }
}
