//! Everything between a state machine and its socket: TLS, Noise, outbound HTTP proxies, and
//! *prefaces*, which read a connection's first bytes for the PROXY protocol or TLS passthrough.

mod no_proxy;
pub mod proxy;
pub mod stream;
pub mod system_proxy;
pub mod tls;
