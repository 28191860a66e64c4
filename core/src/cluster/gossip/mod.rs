//! Cluster membership and replication of the endpoint directory.
//!
//! Gossip has two layers. *Membership* tracks which nodes exist and detects failures, using SWIM
//! (Das et al., 2002) with the Lifeguard extensions (Dadgar et al., 2018). The *directory* records
//! which endpoints each node serves, as one replicated log per node. `spec/gossip.md` defines the
//! wire format.
//!
//! Most messages travel in UDP datagrams. A *sync request* ([`Action::Consult`]) carries the same
//! messages over TCP when they are too large for a datagram or when UDP is blocked. A member is
//! identified by its *instance ID* ([`Boot`](crate::id::Boot)), which changes at every restart. The
//! *head* of a log is the sequence number of its last op.
//!
//! [`Machine`] is the gossip state machine of one node. Its implementation is split by task:
//! `dispatch` (incoming and outgoing packets), `probe` (failure detection), `states` (suspicion and
//! refutation), `spread` (dissemination), `compare` (anti-entropy), `replicas` and `snapshots` (log
//! replication), and `join` (joining and leaving).

mod catch_up;
mod clocks;
mod compare;
mod consult;
pub mod directory;
mod dispatch;
mod fields;
mod held;
mod join;
mod keys;
mod machine;
mod member;
mod members;
mod page;
mod probe;
mod replicas;
mod rumours;
mod scale;
pub mod seal;
mod settings;
mod snapshots;
mod spread;
mod states;
mod suspicion;
mod table;
mod view;
pub mod wire;

pub use dispatch::{GENERATION_MAX, QUIET};
pub use held::Held;
pub use keys::{KEYS_MAX, Key, NoKey, Ring};
pub use machine::{Action, CONSULT_MAX, Counts, HEALTH_MAX, Input, Machine, Missed};
pub use member::{Member, NOTE_PROGRAM, NodeId, Rank, State};
pub use settings::{Pace, Settings};
pub use view::{Lag, View};
pub use wire::Malformed;
