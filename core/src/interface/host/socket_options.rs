//! How the driver must open the socket of an outbound connection.

/// The kind of socket that an [`Action::Dial`](super::Action::Dial) needs.
///
/// The default is an ordinary TCP connection. A node dials nothing else, and an agent does so only
/// if the options of a listener ask for it. If a driver does not support `unix_path` or `udp`, it
/// must respond with [`Input::Unreachable`](super::Input::Unreachable).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct SocketOptions<'a> {
    /// The path of a Unix socket to connect to, instead of the address in the action.
    pub unix_path: Option<&'a str>,
    /// Whether the address is that of a UDP service. The driver must then exchange datagrams, and
    /// convert them to and from the stream encoding in `spec/udp.md`.
    pub udp: bool,
    /// Whether the connection only tests a port. The driver should withhold the last ACK of the TCP
    /// handshake, so that the listening program never sees the connection.
    pub half_open: bool,
    /// Whether the connection leads to a Pico server. The driver can watch the route to that
    /// address, and report [`Notice::NetworkChanged`](super::Notice::NetworkChanged).
    pub watch_route: bool,
}
