//! Cluster membership, failure detection, and the directory of endpoints.
//!
//! Each node runs one gossip [`Machine`], which finds the other nodes and reports the endpoints
//! that they serve. There is no leader or quorum, and the result is eventually consistent: both
//! sides of a network partition keep working, and merge when the partition heals.
//!
//! A Pico node's control plane contains this machine, so to run a node you only need [`Settings`].
//! Drive the machine yourself to use gossip without the rest of a node.
//!
//! # Membership
//!
//! A [`Member`] is one run of a node. Its [`NodeId`] stays the same across restarts, but its
//! [instance ID](crate::id::InstanceId) is new at every start. A new instance replaces the earlier
//! instance with the same node ID.
//!
//! Failure detection uses SWIM (Das et al., 2002) with the Lifeguard extensions (Dadgar et al.,
//! 2018). Each node pings the members in turn. A member that responds neither directly nor through
//! other members becomes [`Suspect`](State::Suspect), and then [`Dead`](State::Dead) unless it
//! refutes the suspicion in time. With the [default timing](Timing), a small cluster detects a
//! crash in about three seconds. [`Action::Member`] reports each change.
//!
//! # The directory
//!
//! Announce this node's endpoints with [`Input::Serve`]. Each node appends its changes to a log,
//! which the other nodes replicate and report with [`Action::Serves`]. The same action withdraws
//! the endpoints of a member that dies or leaves, so it is all that you need to maintain the remote
//! routes in a [routing table](crate::routing).
//!
//! # Driving the machine
//!
//! As with every [`Machine`](crate::Machine), call `handle` for each input and `tick` at the
//! `deadline`, and then `poll` until it returns `None`. Tick on time: a machine that wakes up
//! 200 ms late assumes that its process was suspended, and postpones failure detection. A test must
//! therefore advance virtual time from one deadline to the next.
//!
//! The driver provides two transports at [`Settings::addr`]. *Datagrams* travel over UDP, and may
//! be lost, duplicated or reordered. A *sync request* is one request and its response over TCP.
//! Nodes need sync requests to join, for large transfers, and when UDP is blocked. Payloads use the
//! types of the `bytes` crate.
//!
//! | When | The driver |
//! | --- | --- |
//! | The node starts | Passes [`Input::Seeds`], even if the list is empty |
//! | [`Action::Datagram`] | Sends the datagram from the gossip port, or drops it on an error |
//! | A datagram arrives | Passes [`Input::Datagram`] |
//! | [`Action::Consult`] | Sends the sync request, and passes the result as [`Input::Answered`] |
//! | A sync request arrives | Passes [`Input::Asked`], and responds with the [`Action::Answer`] |
//! | [`Action::Ready`] | Starts to rely on the directory |
//! | [`Action::Namesake`] | Stops the node, because another process has its node ID |
//! | The node shuts down | Passes [`Input::Leave`], and continues until [`Action::Left`] |
//!
//! Any reliable transport can carry sync requests. Pico's nodes use `POST /pico/v1/gossip`, as
//! defined with the wire format in the repository's `spec/gossip.md`.
//!
//! ```
//! use pico_core::gossip::{Action, Input, Machine, NodeId, Settings};
//! use pico_core::id::InstanceId;
//! use pico_core::{Instant, Machine as _, Seed};
//!
//! let now = Instant::ZERO;
//! let id = NodeId::parse(b"node-2")?;
//! let settings = Settings::new(id, InstanceId(2), "192.0.2.2:8004".parse()?, 1);
//! let mut gossip = Machine::new(now, settings, &Seed::from_u64(2));
//!
//! // To join a cluster, the machine first asks the driver to send a datagram to a known member.
//! let peer = "192.0.2.1:8004".parse()?;
//! gossip.handle(now, Input::Seeds(vec![peer]));
//! assert!(matches!(gossip.poll(), Some(Action::Datagram { to, .. }) if to == peer));
//! assert!(!gossip.is_ready());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Security
//!
//! With [`Settings::keys`], the machine encrypts and authenticates datagrams. **Sync requests and
//! responses are always plaintext, and the machine trusts their contents.** On an untrusted
//! network, the driver must encrypt those connections and authenticate both ends, or anyone who can
//! connect can add members and routes. The `pico` binary uses Noise with the same keys.
//!
//! # Example: detecting a failure
//!
//! Run this program in the repository with `cargo run -p pico-core --example gossip_failure`.
//!
#![cfg_attr(
    any(doc, doctest),
    doc = concat!("```\n", include_str!("../../../examples/gossip_failure.rs"), "```")
)]

// The implementation of `Machine` is split by task: `dispatch` (incoming and outgoing packets),
// `probe` (failure detection), `states` (suspicion and refutation), `spread` (dissemination),
// `compare` (anti-entropy), `replicas` and `snapshots` (log replication), and `join` (joining and
// leaving). The *head* of a log is the sequence number of its last op.
mod anti_entropy;
mod catch_up;
mod clocks;
mod collection_sizes;
#[doc(hidden)]
pub mod directory;
mod dispatch;
mod dissemination;
mod distance;
mod fields;
mod join;
mod keys;
mod log10;
mod machine;
mod member;
mod members;
mod node_id;
mod page;
mod probe;
mod replicas;
mod rumors;
#[doc(hidden)]
pub mod seal;
mod settings;
mod snapshots;
mod states;
mod suspicion;
mod sync;
mod table;
mod view;
#[doc(hidden)]
pub mod wire;

#[doc(inline)]
pub use directory::Op;
pub use keys::{Key, Keyring, ParseKeyError};
pub use machine::{Action, Counts, Input, Machine, SYNC_BYTES_MAX, UnexpectedPeer};
pub use member::{Member, NodeId, State};
pub use settings::{Settings, Timing};
pub use view::{Lag, View};
#[doc(inline)]
pub use wire::Malformed;

#[doc(hidden)]
pub use self::{
    collection_sizes::CollectionSizes,
    dispatch::{GENERATION_MAX, QUIET},
    keys::KEYS_MAX,
    machine::HEALTH_MAX,
    member::{METADATA_PROGRAM, Rank},
};
