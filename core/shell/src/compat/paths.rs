//! The released module paths.

#[cfg(feature = "cli")]
pub use crate::cli::bench;
pub use crate::embed::load_balancer as balancer;

/// The entry point of the `pico` program, and the former paths of the items in [`run`](crate::run).
pub mod command {
    #[cfg(feature = "cli")]
    pub use crate::cli::main;
    pub use crate::run::{Failure, agent, server};
}

/// TLS configuration: server certificates, client certificates and trusted CAs.
pub mod tls {
    pub use crate::transport::tls::{ClientAuth, ClientTls, Files, Profile, TlsPort};

    /// The former name of [`TlsPort`].
    #[deprecated(note = "renamed to `TlsPort`")]
    pub type Secured = TlsPort;
}

/// The transport layer between a state machine and its socket: plain TCP, Noise or TLS.
pub mod wire {
    pub use crate::transport::wire::{
        Channel, Connect, ConnectRequest, DialProfile, Event, Event as Heard, Noise, Origin,
        PendingHandshakes, Session, Socket, Stop, Tls, Wire, Wires,
    };

    /// The former name of [`PendingHandshakes`].
    #[deprecated(note = "renamed to `PendingHandshakes`")]
    pub type Trust = PendingHandshakes;

    impl PendingHandshakes {
        /// Records a failed Noise handshake. Returns `None` if it should not be logged, or else the
        /// number of failures suppressed since the last report.
        #[deprecated(note = "use `distrust`, which also builds the event")]
        pub fn tell(&mut self, now: pico_core::Instant) -> Option<u64> {
            self.record_failure(now)
        }
    }
}
