//! The former names of renamed types.

pub use crate::routing::PeerHealth as Standing;
pub use crate::tunnel::HandshakeEvent as Shaken;

/// The former name of [`crate::host::Interest`].
#[deprecated(note = "renamed to `Interest`")]
pub type ToldInterest = crate::host::Interest;

/// The former name of [`crate::reason::Codes`].
#[deprecated(note = "renamed to `Codes`")]
pub type ToldCodes = crate::reason::Codes;

/// The former name of [`crate::server::PendingCall`].
#[deprecated(note = "renamed to `PendingCall`")]
pub type Sought = crate::server::PendingCall;

/// The former name of [`crate::tunnel::ClientHandshake`].
#[deprecated(note = "renamed to `ClientHandshake`")]
pub type Shake = crate::tunnel::ClientHandshake;
