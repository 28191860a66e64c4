//! Automatic certificates: an ACME client (RFC 8555) for a cluster.
//!
//! Each node runs one [`Manager`]. The managers share the account, the certificates and the state
//! of every order as replicated records, so any node can continue an order that another node
//! started. The host performs HTTPS requests, replicates the records, answers the challenges and
//! supplies the [`Crypto`] implementation.

mod account;
mod attempt;
mod backoffs;
mod crypto;
mod dates;
mod failure;
mod http;
mod job;
mod jws;
mod manager;
mod message;
mod name;
mod node_state;
mod objects;
mod options;
mod order;
mod parked;
mod peers;
mod schedule;
mod session;
mod store;
mod task;

pub use crypto::{Crypto, Leaf};
pub use http::{Request, Response};
pub use manager::Manager;
pub use message::{Action, Challenge, Counters, Event, Input, RenewalState, Status};
pub use name::{is_private, parse_certificate_name};
pub use options::{CertificateSpec, ChallengeType, ExternalAccount, Options};
pub use store::Certificate;
