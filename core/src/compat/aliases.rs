//! The former names of renamed types.

pub use crate::access::auth::TokenName as RevokedName;
pub use crate::basics::id::InstanceId as Boot;
pub use crate::basics::id::QueryId as AskId;
pub use crate::basics::machine::Driver as Turn;
pub use crate::basics::machine::drive as settle;
pub use crate::basics::seed::Rng as Dice;
pub use crate::basics::timers::TimerQueue as Agenda;
pub use crate::basics::unix_time as wall;
pub use crate::basics::unix_time::UnixTime as Wall;
pub use crate::cluster::gossip::CollectionSizes as Held;
pub use crate::cluster::gossip::Keyring as Ring;
pub use crate::cluster::gossip::METADATA_PROGRAM as NOTE_PROGRAM;
pub use crate::cluster::gossip::ParseKeyError as NoKey;
pub use crate::cluster::gossip::Timing as Pace;
pub use crate::cluster::gossip::UnexpectedPeer as Missed;
pub use crate::cluster::gossip::directory::LogWriter as Own;
pub use crate::cluster::gossip::seal::DecryptError as Unopened;
pub use crate::cluster::gossip::wire::StateUpdate as GossipStanding;
pub use crate::interface::host::Transport as Wire;
pub use crate::interface::log_event as note;
pub use crate::interface::log_event::Departure as Gone;
pub use crate::interface::log_event::DisconnectReason as Why;
pub use crate::interface::log_event::HandshakeError as Distrust;
pub use crate::interface::log_event::JoinError as Missing;
pub use crate::interface::log_event::LogEvent as Note;
pub use crate::node::model::status::GossipStatus as GossipNumbers;
pub use crate::node::model::status::NodeStatus as Numbers;
pub use crate::protocols::rpc::StreamEvent as Word;
pub use crate::protocols::tunnel::HandshakeEvent as Shaken;
pub use crate::proxy::exposition::BuildInfo as About;
pub use crate::proxy::exposition::RenderedPage as Written;
pub use crate::routing::FailedAttempt as Tried;
pub use crate::routing::PeerHealth as Standing;
pub use crate::routing::Target as Place;
pub use crate::server::Counters as Tally;
pub use crate::server::LinkCounters as LinkTally;
pub use crate::server::PortCounters as PortTally;

/// The former name of [`crate::host::Interest`].
#[deprecated(note = "renamed to `Interest`")]
pub type ToldInterest = crate::interface::host::Interest;

/// The former name of [`crate::reason::Codes`].
#[deprecated(note = "renamed to `Codes`")]
pub type ToldCodes = crate::basics::reason::Codes;

/// The former name of [`crate::server::PendingCall`].
#[deprecated(note = "renamed to `PendingCall`")]
pub type Sought = crate::server::PendingCall;

/// The former name of [`crate::tunnel::ClientHandshake`].
#[deprecated(note = "renamed to `ClientHandshake`")]
pub type Shake = crate::protocols::tunnel::ClientHandshake;
