//! DNS lookups.

use async_std::task::spawn_blocking;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};

/// Resolves a host name on the blocking thread pool. The OS error is returned unchanged, because
/// the shell classifies it by its error code.
pub(crate) async fn resolve(host: String, port: u16) -> io::Result<Vec<SocketAddr>> {
    spawn_blocking(move || Ok((host.as_str(), port).to_socket_addrs()?.collect())).await
}
