//! The sizes of the gossip state's collections, and their upper bounds.

use super::machine::Machine;
use super::seal::SENDERS_MAX;
use super::{join, members, probe, rumors, snapshots, sync};

/// Generates [`CollectionSizes`] from a table. Each row gives a field's docs, its name, its upper
/// bound, and an expression that reads the current size from `$machine`.
macro_rules! held {
    ($machine:ident: $($(#[$doc:meta])* $kind:ident <= $most:expr, $count:expr;)*) => {
        /// The size of each collection in the gossip state. No input can push a size above its
        /// bound in [`MOST`](Self::MOST).
        #[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
        pub struct CollectionSizes {
            $($(#[$doc])* pub $kind: usize,)*
        }

        impl CollectionSizes {
            /// The upper bound of each collection.
            pub const MOST: Self = Self { $($kind: $most,)* };

            /// Returns each collection's name and its size.
            pub fn parts(&self) -> [(&'static str, usize); 17] {
                [$((stringify!($kind), self.$kind),)*]
            }
        }

        impl Machine {
            /// Returns the size of each collection, so that tests can check that memory is bounded.
            #[doc(hidden)]
            pub fn held(&self) -> CollectionSizes {
                let $machine = self;
                CollectionSizes { $($kind: $count,)* }
            }
        }
    };
}

held! { node:
    /// Member records, including those of dead members.
    members <= members::MEMBERS_MAX, node.members.entries.len();
    /// Members in the `Dead` or `Left` state.
    gone <= members::DEPARTED_MAX, node.members.departed.len();
    /// Tombstones: the last records of node IDs that were removed from the member table.
    floors <= members::TOMBSTONES_MAX, node.members.tombstones.len();
    /// Membership updates queued for dissemination.
    rumours <= rumors::RUMORS_MAX, node.rumors.all.len();
    /// Replicas of other nodes' endpoint logs.
    replicas <= members::MEMBERS_MAX, node.replicas.all.len();
    /// Snapshot fetches in progress.
    fetches <= snapshots::FETCHES_MAX, node.replicas.fetches.len();
    /// Snapshot fetches that are queued because of the limit on concurrent fetches.
    waiting <= members::MEMBERS_MAX, node.replicas.queued_fetches.len();
    /// Sync requests in flight.
    consults <= sync::SYNCS_MAX, node.pending_syncs.len();
    /// Probes in progress.
    probes <= probe::PROBES_MAX, node.probes.active.len();
    /// Entries in the round-robin probe order.
    order <= probe::PROBE_ORDER_LEN_MAX, node.probes.order.len();
    /// Direct and indirect pings that may still be acknowledged.
    questions <= probe::PENDING_PINGS_MAX, node.probes.pending_pings.len();
    /// Unacknowledged pings sent on behalf of other nodes. These are also counted in the
    /// `questions` field.
    relays <= probe::RELAYS_MAX, node.probes.relayed_pings.len();
    /// Entries in the list of members that most recently sent this node a datagram.
    heard <= probe::RECENT_SENDERS_MAX, node.probes.recent_senders.len();
    /// Dead members queued for a ping because another node reports them alive.
    doubtful <= join::DISPUTED_DEATHS_MAX, node.join.disputed_deaths.len();
    /// Endpoint logs whose new entries or new sequence numbers are queued for dissemination.
    news <= 2 * (members::MEMBERS_MAX + 1),
        node.dissemination.unpushed_logs.len() + node.dissemination.announcements.len();
    /// Senders that have an anti-replay window.
    senders <= SENDERS_MAX, node.cipher.as_ref().map_or(0, |seal| seal.replay_windows.all.len());
    /// Timers: nine for the whole node, plus one for each probe, relayed ping, sync request and
    /// member.
    timers
        <= 9 + probe::PROBES_MAX + probe::RELAYS_MAX + sync::SYNCS_MAX + members::MEMBERS_MAX,
        node.timers.len();
}

impl CollectionSizes {
    /// Returns the name and size of the first collection that exceeds its bound in `most`.
    pub fn beyond(&self, most: &Self) -> Option<(&'static str, usize)> {
        let mut all = self.parts().into_iter().zip(most.parts());
        all.find(|((_, held), (_, most))| held > most).map(|(held, _)| held)
    }
}
