//! Items for Pico's own crates. They are not part of the stable API and can change in any release.

/// The state machines of a node, with all features, and their messages.
pub mod server {
    pub use crate::server::message::{Message, ToNode, ToVerifier, ToWorker};
    pub use crate::server::node::Node;
    pub use crate::server::worker::Worker;
}
