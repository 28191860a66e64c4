//! Answers the challenges with which an ACME CA validates names.

mod dns;
mod http;
mod responder;

pub use dns::Zones;
pub use http::HttpChallenges;
pub(crate) use http::Verdict;
pub use responder::{DNS_CONNECTIONS_MAX, DnsResponder, UDP_EXCESS_BYTES_PER_SECOND};
