//! Tests of the driver, which runs state machines over real sockets, on every runtime.

#[cfg(unix)]
mod conformance;
mod datagrams;
mod kit;
mod runtime_equivalence;
#[cfg(target_os = "linux")]
mod send_tuning;
mod streams;
