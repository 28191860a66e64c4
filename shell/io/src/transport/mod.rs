//! Everything between a state machine and its socket: TLS, Noise and outbound HTTP proxies.

mod no_proxy;
pub mod proxy;
pub mod stream;
pub mod system_proxy;
pub mod tls;
