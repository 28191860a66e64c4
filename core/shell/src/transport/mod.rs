//! Everything between a state machine and its socket: TLS, Noise and outbound HTTP proxies.

mod no_proxy;
pub(crate) mod proxy;
pub(crate) mod system_proxy;
pub(crate) mod tls;
pub(crate) mod wire;
