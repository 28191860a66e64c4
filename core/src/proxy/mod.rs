//! What nodes and agents share to serve requests: calls, their statistics, and the responses that
//! Pico generates itself.

pub(crate) mod answer;
pub(crate) mod call;
pub(crate) mod error_page;
pub(crate) mod exposition;
pub(crate) mod traffic;
