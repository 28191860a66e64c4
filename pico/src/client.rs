//! The client, which serves endpoints and connects to them.

use crate::{ClientBuilder, EndpointBuilder, Error, Events, Listener, Stream};
use pico_io::embed;

/// A client of a Pico server, which serves endpoints and connects to TCP endpoints.
///
/// A client has one background thread, and clones share it. Once an endpoint is online, the client
/// reconnects after every failure, for as long as the endpoint's handle exists.
///
/// # Shutdown
///
/// The thread runs until the client and all of its listeners and streams have been dropped, or until
/// [`shutdown`](Self::shutdown). Dropping the last of them blocks until the remaining output has
/// reached the server, so that a program can exit right afterward. It waits for a slow peer unless
/// the output stalls for 10 seconds, and then for at most one more second.
/// The drop also blocks the other tasks of its thread. To avoid that, await `shutdown` first.
#[derive(Clone, Debug)]
pub struct Client(pub(crate) embed::Client);

/// An endpoint that [`Client::forward`] or [`Client::forward_tcp`] keeps online.
///
/// Dropping the handle takes the endpoint offline, and lets requests in flight finish.
#[derive(Debug)]
#[must_use = "dropping the handle takes the endpoint offline"]
pub struct Forwarding(pub(crate) embed::Tunnel);

impl Client {
    /// Returns a builder with the default settings.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::new()
    }

    /// Brings an HTTP endpoint online, and returns the listener for its connections.
    ///
    /// Serve the connections with any HTTP server. They carry HTTP/1.1, or HTTP/2 without TLS for
    /// gRPC, whichever version the public client uses. To receive all requests over HTTP/2,
    /// [set](ClientBuilder::set) `service.protocol` to `h2c`.
    ///
    /// The endpoint is closed unless a rule on the server protects or publishes it. To make it
    /// [public](EndpointBuilder::public) or to protect it here, use [`endpoint`](Self::endpoint).
    ///
    /// # Errors
    ///
    /// Fails immediately if the server rejects the token or the endpoint, if TLS fails, or if a token
    /// is needed and the [callback](ClientBuilder::token_with) fails. Other failures are retried
    /// until the [timeout](ClientBuilder::timeout).
    pub async fn listen(&self, endpoint: &str) -> Result<Listener, Error> {
        self.endpoint(endpoint).listen().await
    }

    /// Brings a TCP endpoint online, and returns the listener for its connections. It fails like
    /// [`listen`](Self::listen).
    ///
    /// ```no_run
    /// # async fn echo(client: pico::Client) -> Result<(), pico::Error> {
    /// let mut listener = client.listen_tcp("echo").await?;
    /// while let Ok((stream, _peer)) = listener.accept().await {
    ///     tokio::spawn(async {
    ///         let (mut reader, mut writer) = tokio::io::split(stream);
    ///         tokio::io::copy(&mut reader, &mut writer).await
    ///     });
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn listen_tcp(&self, endpoint: &str) -> Result<Listener, Error> {
        self.endpoint(endpoint).listen_tcp().await
    }

    /// Brings an HTTP endpoint online and forwards its requests to `service`, as `pico agent http`
    /// does. `service` is a local port, `HOST:PORT`, or an `http://` or `https://` URL. It fails
    /// like [`listen`](Self::listen).
    ///
    /// ```no_run
    /// # async fn expose(client: pico::Client) -> Result<(), pico::Error> {
    /// let forwarding = client.forward("shop", "localhost:3000").await?;
    /// # Ok(()) }
    /// ```
    pub async fn forward(&self, endpoint: &str, service: &str) -> Result<Forwarding, Error> {
        self.endpoint(endpoint).forward(service).await
    }

    /// Brings a TCP endpoint online and forwards its connections to `service`, as `pico agent tcp`
    /// does. `service` is a local port or `HOST:PORT`. It fails like [`listen`](Self::listen).
    pub async fn forward_tcp(&self, endpoint: &str, service: &str) -> Result<Forwarding, Error> {
        self.endpoint(endpoint).forward_tcp(service).await
    }

    /// Returns a builder for an endpoint with options of its own, such as a password.
    pub fn endpoint(&self, name: &str) -> EndpointBuilder {
        EndpointBuilder::new(self.0.clone(), name)
    }

    /// Opens a connection to a TCP endpoint, and returns once its service has accepted it.
    ///
    /// The connection goes to the server's proxy port. If that port does not also accept agents,
    /// give its URL to [`tcp_server`](ClientBuilder::tcp_server).
    ///
    /// # Errors
    ///
    /// Fails with [`Unavailable`](crate::ErrorKind::Unavailable) if the endpoint is offline. Only a
    /// rejected token is retried, once and after renewing it.
    pub async fn connect(&self, endpoint: &str) -> Result<Stream, Error> {
        Ok(Stream::new(self.0.connect(endpoint).await?, self.0.clone()))
    }

    /// Returns a stream of the events of all of this client's endpoints.
    ///
    /// ```no_run
    /// # async fn watch(client: pico::Client) {
    /// let mut events = client.events();
    /// while let Some(event) = events.recv().await {
    ///     match event {
    ///         pico::Event::Online { endpoint, urls, .. } => println!("{endpoint} is at {urls:?}"),
    ///         pico::Event::Reconnecting { error, .. } => eprintln!("{error}"),
    ///         _ => {}
    ///     }
    /// }
    /// # }
    /// ```
    pub fn events(&self) -> Events {
        self.0.events()
    }

    /// Takes all endpoints offline, and waits until their requests and all connections have
    /// finished or the [grace period](ClientBuilder::grace_period) is over. This ends the client
    /// and its clones.
    ///
    /// Keep accepting and serving meanwhile, so that requests that are already on their way succeed.
    /// A server that does not respond delays the shutdown by about 5 seconds, or longer if output
    /// is still in transit.
    pub async fn shutdown(&self) {
        self.0.shutdown().await;
    }
}

impl Forwarding {
    /// Returns the endpoint's public URL, if the server has `proxy.public-url`.
    pub fn url(&self) -> Option<String> {
        self.0.url()
    }

    /// Like [`Listener::private_link`].
    pub fn private_link(&self) -> Option<String> {
        self.0.private_link()
    }

    /// Takes the endpoint offline, and waits until its requests have finished or the
    /// [grace period](ClientBuilder::grace_period) is over.
    pub async fn shutdown(self) {
        self.0.drain();
        self.0.closed().await;
    }
}
