//! The listener of an endpoint.

use crate::{Error, ErrorKind, Stream};
use pico_io::driver::in_process;
use pico_io::embed::Tunnel;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Accepts the connections to an endpoint, which it keeps online.
///
/// Pass the listener to `axum::serve` or tonic's `serve_with_incoming`, or call
/// [`accept`](Self::accept) in a loop. During an outage, accepting simply waits. A connection that
/// is not accepted within 5 seconds fails.
///
/// Dropping the listener drains the endpoint: accepted streams keep working until the
/// [grace period](crate::ClientBuilder::grace_period) is over, and the server sends all other
/// requests to the endpoint's other listeners and agents.
#[derive(Debug)]
pub struct Listener {
    /// Declared first, because dropping the tunnel can wait for the connections that this refuses.
    incoming: in_process::Listener,
    tunnel: Tunnel,
}

impl Listener {
    pub(crate) fn new((tunnel, incoming): (Tunnel, in_process::Listener)) -> Self {
        Self { incoming, tunnel }
    }

    /// Waits for the next connection, and returns it with the [client's address](Stream::peer_addr).
    /// Canceling the future loses no connection.
    ///
    /// # Errors
    ///
    /// Fails only with [`Closed`](ErrorKind::Closed), once [`drain`](Self::drain) or
    /// [`Client::shutdown`](crate::Client::shutdown) has finished.
    pub async fn accept(&mut self) -> Result<(Stream, SocketAddr), Error> {
        let stream = poll_fn(|cx| self.poll_accept(cx)).await;
        let stream =
            stream.ok_or_else(|| Error::new(ErrorKind::Closed, "the listener has closed"))?;
        let peer = stream.peer_addr();
        Ok((stream, peer))
    }

    /// Returns the endpoint's public URL, if the server has `proxy.public-url`.
    pub fn url(&self) -> Option<String> {
        self.tunnel.url()
    }

    /// Returns the secret link of a [private](crate::EndpointBuilder::private) HTTP endpoint, which
    /// expires after `service.access.link-lifetime` (24 hours). Without a [URL](Self::url), the link
    /// is only a path and a query. For a new link, drop the listener and listen again.
    pub fn private_link(&self) -> Option<String> {
        self.tunnel.private_link()
    }

    /// Asks the server to send no new requests. Keep accepting until the listener has closed, so
    /// that requests that are already on their way succeed.
    pub fn drain(&self) {
        self.tunnel.drain();
    }

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<Option<Stream>> {
        let accepted = self.incoming.poll_accept(cx);
        accepted.map(|stream| Some(Stream::new(stream?, self.tunnel.client().clone())))
    }
}

/// Yields the connections until the listener has closed. No item is an error.
impl futures_core::Stream for Listener {
    type Item = io::Result<Stream>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_accept(cx).map(|stream| stream.map(Ok))
    }
}

/// axum's listeners cannot end, so a listener that has closed waits forever. To stop `axum::serve`,
/// await [`Client::shutdown`](crate::Client::shutdown) in its `with_graceful_shutdown`.
#[cfg(feature = "axum")]
impl axum::serve::Listener for Listener {
    type Io = Stream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Stream, SocketAddr) {
        match Self::accept(self).await {
            Ok(accepted) => accepted,
            Err(_) => std::future::pending().await,
        }
    }

    /// Returns `0.0.0.0:0`, because the listener has no socket.
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok((std::net::Ipv4Addr::UNSPECIFIED, 0).into())
    }
}

/// The [client's address](Stream::peer_addr), for axum's `ConnectInfo` extractor.
///
/// ```no_run
/// use axum::{Router, extract::ConnectInfo, routing::get};
/// use pico::PeerAddr;
///
/// # async fn serve(listener: pico::Listener) -> std::io::Result<()> {
/// let whoami = async |ConnectInfo(peer): ConnectInfo<PeerAddr>| peer.ip().to_string();
/// let app = Router::new().route("/", get(whoami));
/// axum::serve(listener, app.into_make_service_with_connect_info::<PeerAddr>()).await
/// # }
/// ```
///
/// To keep handlers that extract `ConnectInfo<SocketAddr>`, serve `listener.tap_io(|_| ())` instead,
/// with `axum::serve::ListenerExt`.
#[cfg(feature = "axum")]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct PeerAddr(SocketAddr);

#[cfg(feature = "axum")]
impl std::ops::Deref for PeerAddr {
    type Target = SocketAddr;

    fn deref(&self) -> &SocketAddr {
        &self.0
    }
}

/// For axum's `MockConnectInfo`.
#[cfg(feature = "axum")]
impl From<SocketAddr> for PeerAddr {
    fn from(address: SocketAddr) -> Self {
        Self(address)
    }
}

#[cfg(feature = "axum")]
impl axum::extract::connect_info::Connected<axum::serve::IncomingStream<'_, Listener>>
    for PeerAddr
{
    fn connect_info(stream: axum::serve::IncomingStream<'_, Listener>) -> Self {
        Self(*stream.remote_addr())
    }
}
