//! The former names of renamed types.

pub use crate::basics::id::InstanceId as Boot;
pub use crate::protocols::rpc::StreamEvent as Word;
pub use crate::protocols::tunnel::HandshakeEvent as Shaken;
pub use crate::routing::PeerHealth as Standing;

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
