//! The state that a node restores at startup.

use crate::access::auth::Revocation;
use crate::basics::prelude::*;
use crate::basics::wall::Wall;
use crate::cluster::records::Record;

/// The state that earlier runs of a node have stored. Clones share their records.
#[derive(Clone, Debug)]
pub struct StoredState {
    /// The current time, which determines what has expired since.
    pub(super) now: Wall,
    pub(super) records: Arc<Vec<Record>>,
    pub(super) revocations: Vec<Revocation>,
}

impl StoredState {
    /// Combines the records of a state directory with the entries of a revocations file.
    #[doc(hidden)]
    pub fn new(now: Wall, records: Vec<Record>, revocations: Vec<Revocation>) -> Self {
        Self { now, records: Arc::new(records), revocations }
    }

    pub(super) fn has_objects(&self) -> bool {
        self.records.iter().any(|record| record.kind.is_object())
    }
}
