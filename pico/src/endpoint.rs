//! The options of one endpoint.

use crate::{Error, Forwarding, Listener};
use pico_io::embed;
use pico_io::embed::{EndpointOptions, Protocol};
use std::fmt::{self, Display};

/// Configures one endpoint, and brings it online. Create it with
/// [`Client::endpoint`](crate::Client::endpoint).
///
/// Each option replaces the client's value of the same key, including a whole list. An invalid
/// option, or one that the protocol cannot enforce, makes the final call fail with
/// [`Config`](crate::ErrorKind::Config).
///
/// The options protect only this listener. Other listeners and agents with the same name receive a
/// share of the requests, and apply their own options.
///
/// ```no_run
/// # async fn admin(client: pico::Client, password: &str) -> Result<(), pico::Error> {
/// let listener = client
///     .endpoint("admin")
///     .basic_auth("support", password)
///     .allow_network("192.0.2.0/24")
///     .listen()
///     .await?;
/// # Ok(()) }
/// ```
#[must_use]
pub struct EndpointBuilder {
    client: embed::Client,
    options: EndpointOptions,
}

impl EndpointBuilder {
    pub(crate) fn new(client: embed::Client, name: &str) -> Self {
        let options = EndpointOptions { name: name.to_owned(), ..EndpointOptions::default() };
        Self { client, options }
    }

    /// Requires HTTP Basic authentication, and accepts this user. Repeat the call to add users.
    /// Clients can also send `user:password` as a bearer token, as they do with an API key.
    pub fn basic_auth(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.options.users.push((user.into(), password.into()));
        self
    }

    /// Admits only clients from this IP address or CIDR network. Repeat the call to add networks.
    /// They replace the client's `service.access.networks`.
    pub fn allow_network(self, network: impl Display) -> Self {
        self.set("service.access.networks", network)
    }

    /// Requires a browser login as this account, such as `*@example.com` or `group:support`. Repeat
    /// the call to add accounts. The server must have a login provider.
    pub fn allow_account(self, account: &str) -> Self {
        self.set("service.access.allow", account)
    }

    /// Makes a TCP endpoint [private](Self::private), but also admits the login of this user of the
    /// server, such as `bob`. Repeat the call to add users.
    pub fn allow_user(self, name: &str) -> Self {
        self.set("service.access.allow", name)
    }

    /// Admits only HTTP clients that have opened the [private link](Listener::private_link), or only
    /// TCP clients whose token belongs to the same user as this client's token.
    pub fn private(self) -> Self {
        self.set("service.access.private", true)
    }

    /// Declares that anyone may use this HTTP endpoint. A server keeps an endpoint closed
    /// unless it is public or protected. The server's rules still apply.
    pub fn public(self) -> Self {
        self.set("service.access.public", true)
    }

    /// Serves only while the endpoint has no other usable listener or agent.
    pub fn standby(self) -> Self {
        self.set("service.standby", true)
    }

    /// Sends all requests and connections from one client address to the same listener or agent of
    /// the endpoint.
    pub fn sticky(self) -> Self {
        self.set("service.sticky", true)
    }

    /// Sets any `service.*` key of `pico agent`, or `connect.tunnels`, `connect.limit.streams` or
    /// `grace-period`. Repeat the call to add items to a list.
    pub fn set(mut self, key: &str, value: impl Display) -> Self {
        self.options.settings.push((key.to_owned(), value.to_string()));
        self
    }

    /// Like [`Client::listen`](crate::Client::listen), with these options.
    pub async fn listen(self) -> Result<Listener, Error> {
        self.client.listen(&self.options, Protocol::Http).await.map(Listener::new)
    }

    /// Like [`Client::listen_tcp`](crate::Client::listen_tcp), with these options.
    pub async fn listen_tcp(self) -> Result<Listener, Error> {
        self.client.listen(&self.options, Protocol::Tcp).await.map(Listener::new)
    }

    /// Like [`Client::forward`](crate::Client::forward), with these options.
    pub async fn forward(self, service: &str) -> Result<Forwarding, Error> {
        self.client.forward(&self.options, Protocol::Http, service).await.map(Forwarding)
    }

    /// Like [`Client::forward_tcp`](crate::Client::forward_tcp), with these options.
    pub async fn forward_tcp(self, service: &str) -> Result<Forwarding, Error> {
        self.client.forward(&self.options, Protocol::Tcp, service).await.map(Forwarding)
    }
}

/// Omits the options, which can contain passwords.
impl fmt::Debug for EndpointBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EndpointBuilder").field("name", &self.options.name).finish_non_exhaustive()
    }
}
