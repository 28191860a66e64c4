//! DNS lookups.

use std::io;
use std::net::SocketAddr;
use tokio::net::lookup_host;

/// Resolves a host name on the blocking thread pool.
pub(crate) async fn resolve(host: String, port: u16) -> io::Result<Vec<SocketAddr>> {
    Ok(lookup_host((host, port)).await?.collect())
}
