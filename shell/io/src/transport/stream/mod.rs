//! The transport layer between a state machine and its socket: plain TCP, Noise with the cluster
//! keys, or TLS, optionally preceded by an HTTP CONNECT handshake with a proxy.
//!
//! Each handshake or encryption protocol is a [`Session`], which is sans-IO like the state
//! machines. A [`Channel`] moves bytes between the state machine, the session and a real or
//! simulated [`Socket`]. To add a transport, implement [`Session`] and add a variant to
//! [`Transport`].

mod channel;
mod connect;
mod handshakes;
mod input_buffer;
mod noise;
pub mod preface;
mod proxy_tls;
mod tls;

pub use channel::{Channel, Origin, Socket, Stop};
pub use connect::{Connect, ConnectRequest};
pub use handshakes::PendingHandshakes;
pub use noise::Noise;
pub(crate) use preface::{PlainHttp, Preface};
pub use tls::Tls;

use super::tls::{ClientVerifier, Profile, TlsPort};
use bytes::{Bytes, BytesMut};
use pico_core::gossip::Keyring;
use pico_core::host::{self, Port};
use pico_core::log_event::HandshakeError;
use pico_core::{Outbox, Seed};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, RwLock};

/// The transport of one connection, which determines how its data is encrypted.
#[derive(Debug)]
pub enum Transport {
    /// Plain TCP, without encryption.
    Plain,
    /// Noise with the cluster keys (`spec/link.md`, "Transport encryption").
    Noise(Box<Noise>),
    /// TLS (`spec/tls.md`).
    Tls(Box<Tls>),
    /// An HTTP CONNECT handshake with a proxy. Application data waits until the handshake succeeds
    /// and another transport replaces this one.
    Connect(Box<Connect>),
}

/// The settings for outbound connections that are dialed with [`host::Transport::Profile`].
#[derive(Clone, Debug)]
pub enum DialProfile {
    /// Connect directly, using TLS.
    Tls(Profile),
    /// Connect through an HTTP proxy.
    Connect(ConnectRequest),
}

/// A sans-IO transport session: the handshake and the encryption of one connection.
pub trait Session {
    /// Passes bytes read from the socket to the session. Call [`poll`](Self::poll) until it returns
    /// `Ok(None)` before reading from the socket again.
    fn received(&mut self, bytes: BytesMut);

    /// Returns the next event, or `None` if more input is needed.
    ///
    /// An error is fatal, and later calls return it again. Any alert for the peer is in the outbox.
    fn poll(&mut self) -> Result<Option<Event>, HandshakeError>;

    /// Encrypts data from `outbox`, up to the session's buffer limit, and returns the number of
    /// bytes consumed. Returns 0 while earlier output is still waiting for the socket.
    fn seal(&mut self, outbox: &Outbox) -> usize;

    /// Queues the record that marks the end of our stream. Repeated calls have no effect. The FIN
    /// may be sent once the outbox is empty.
    fn finish(&mut self);

    /// Returns the bytes waiting to be written to the socket.
    fn outbox(&self) -> &Outbox;

    /// Reports that `count` bytes of the outbox were written to the socket.
    fn sent(&mut self, count: usize);

    /// Returns whether the handshake has completed and no error has occurred since. [`Event::Open`]
    /// may still be waiting to be polled.
    fn is_open(&self) -> bool;

    /// Reports that the socket reached end of stream or failed without an authenticated
    /// [`Event::End`]. Returns the handshake or authentication error, if there was one.
    fn cut(&mut self) -> Option<HandshakeError>;
}

/// An event produced by a transport.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// The connection is established. Emitted once, before any other event.
    Open,
    /// TLS negotiation has completed. Emitted right after `Open`, with the client certificate if
    /// one was presented.
    Negotiated(Option<Bytes>),
    /// Application data, at least one byte.
    Bytes(BytesMut),
    /// The peer closed its side of the stream cleanly.
    End,
    /// The TCP stream ended without TLS `close_notify`, so an attacker on the path may have
    /// truncated it.
    Truncated,
    /// The session keys have encrypted half of the records that they safely can, so the connection
    /// must be replaced soon.
    Expiring,
}

/// The transport factory of a driver, which creates a [`Transport`] for each connection.
#[derive(Clone, Debug)]
pub struct TransportFactory {
    /// Shared by all drivers of a node, so that they switch to new keys together.
    cluster_secrets: Option<Arc<RwLock<ClusterSecrets>>>,
    seed: Seed,
    created_count: u64,
    tls_ports: Vec<Arc<TlsPort>>,
    /// The prefaces of all ports, in the order in which they run.
    prefaces: Vec<(Port, Arc<dyn Preface>)>,
    /// The prefaces of the listeners that do not use their port's prefaces and transport, by the
    /// listener's position in the driver's list.
    listener_prefaces: BTreeMap<usize, VecDeque<Arc<dyn Preface>>>,
    /// The settings for outbound connections, indexed by profile number. Shared by all clones.
    dial_profiles: Arc<RwLock<Vec<DialProfile>>>,
    /// The driver's connection limit, which includes connections that are still in their handshake.
    connection_limit: usize,
}

/// The shared secrets with which the nodes of a cluster authenticate each other.
#[derive(Clone, Debug)]
struct ClusterSecrets {
    keys: Keyring,
    /// The Noise prologue, which contains the cluster name and must match on both sides.
    prologue: Arc<[u8]>,
}

impl TransportFactory {
    /// Creates a factory without cluster keys, for a process that is not in a cluster or is in an
    /// unencrypted one.
    pub fn plain() -> Self {
        Self {
            cluster_secrets: None,
            seed: Seed::new([0; 32]),
            created_count: 0,
            tls_ports: Vec::new(),
            prefaces: Vec::new(),
            listener_prefaces: BTreeMap::new(),
            dial_profiles: Arc::default(),
            connection_limit: 0,
        }
    }

    /// Creates a factory for a node of the cluster `name`, using Noise unless `keys` is empty. Each
    /// driver must use a different `seed`.
    pub fn of(keys: &Keyring, name: &str, seed: Seed) -> Self {
        let prologue = [PROLOGUE, name.as_bytes()].concat().into();
        let cluster = (!keys.is_empty()).then(|| ClusterSecrets { keys: keys.clone(), prologue });
        Self { cluster_secrets: cluster.map(RwLock::new).map(Arc::new), seed, ..Self::plain() }
    }

    /// Creates a factory for another driver, which shares only the cluster keys with this one.
    pub(crate) fn clone_for_driver(&self, seed: Seed) -> Self {
        Self { cluster_secrets: self.cluster_secrets.clone(), seed, ..Self::plain() }
    }

    /// Replaces the cluster keys for new connections of this factory and its forks. Encryption is
    /// never turned on or off.
    pub(crate) fn set_cluster_keys(&self, keys: &Keyring) {
        if let Some(cluster) = self.cluster_secrets.as_ref().filter(|_| !keys.is_empty()) {
            cluster.write().unwrap_or_else(PoisonError::into_inner).keys = keys.clone();
        }
    }

    /// Enables TLS on the given ports. `connection_limit` is the driver's connection limit.
    #[must_use]
    pub fn with_tls(self, tls: Vec<Arc<TlsPort>>, connection_limit: usize) -> Self {
        Self { tls_ports: tls, connection_limit, ..self }
    }

    /// Appends a preface to those of `port`. `connection_limit` is the driver's connection limit.
    #[must_use]
    pub fn with_preface(
        mut self,
        port: Port,
        preface: Arc<dyn Preface>,
        connection_limit: usize,
    ) -> Self {
        self.prefaces.push((port, preface));
        Self { connection_limit, ..self }
    }

    /// Makes the driver's listener at `index` use plain TCP after `prefaces`, whatever its port.
    #[must_use]
    pub fn with_listener(mut self, index: usize, prefaces: Vec<Arc<dyn Preface>>) -> Self {
        self.listener_prefaces.insert(index, prefaces.into());
        self
    }

    /// Sets the profiles for outbound connections. [`host::Transport::Profile`] holds an index into
    /// this list.
    #[must_use]
    pub fn with_dial_profiles(self, profiles: Vec<DialProfile>) -> Self {
        Self { dial_profiles: Arc::new(RwLock::new(profiles)), ..self }
    }

    /// Adds a profile to this factory and its clones, and returns the transport that selects it.
    pub(crate) fn add_profile(&self, profile: DialProfile) -> host::Transport {
        let mut profiles = self.dial_profiles.write().unwrap_or_else(PoisonError::into_inner);
        let number = u32::try_from(profiles.len()).expect("memory bounds the number of profiles");
        profiles.push(profile);
        host::Transport::Profile(number)
    }

    /// Returns whether a port must stop accepting, given its number of pending handshakes and
    /// the driver's total number of connections.
    ///
    /// A port stops when its handshakes reach half of the driver's connection limit, or when the
    /// total number of connections exceeds that limit by a small reserve. A port without pending
    /// handshakes never stops, so that a new connection can reach the state machine, which can then
    /// evict another connection to make room.
    pub fn is_full(&self, handshakes: usize, connections: usize) -> bool {
        let most = self.connection_limit;
        handshakes > 0 && (connections >= most + HANDSHAKE_RESERVE || handshakes >= most / 2)
    }

    /// Creates the transport for an outbound connection.
    pub fn dialled(&mut self, transport: host::Transport) -> Transport {
        match transport {
            host::Transport::Plain => Transport::Plain,
            host::Transport::Cluster => self.noise(Noise::dial),
            host::Transport::Profile(number) => {
                let profiles = self.dial_profiles.read().unwrap_or_else(PoisonError::into_inner);
                let profile = usize::try_from(number).ok().and_then(|at| profiles.get(at));
                match profile.expect("the state machine dials only configured profiles") {
                    DialProfile::Tls(profile) => Transport::Tls(Box::new(profile.dial())),
                    DialProfile::Connect(to) => {
                        Transport::Connect(Box::new(Connect::new(to.clone())))
                    }
                }
            }
        }
    }

    /// Creates the channel for an outbound connection.
    pub fn dial(&mut self, to: SocketAddr, transport: host::Transport) -> Channel {
        Channel::new(Origin::Dialled(to), self.dialled(transport))
    }

    /// Creates the channel for a connection accepted on `port`.
    pub fn accept(&mut self, port: Port, peer: SocketAddr) -> Channel {
        let own = self.prefaces.iter().filter(|(of, preface)| *of == port && preface.is_enabled());
        let mut prefaces: VecDeque<_> = own.map(|(_, preface)| Arc::clone(preface)).collect();
        if self.accepts_plain(port) {
            prefaces.push_back(Arc::new(PlainHttp));
        }
        Channel::with_prefaces(Origin::Accepted(port, peer), self.default_transport(port), prefaces)
    }

    /// Creates the channel for a connection accepted by the driver's listener at `index`.
    pub fn accept_at(&mut self, index: usize, port: Port, peer: SocketAddr) -> Channel {
        let Some(prefaces) = self.listener_prefaces.get(&index) else {
            return self.accept(port, peer);
        };
        Channel::with_prefaces(Origin::Accepted(port, peer), Transport::Plain, prefaces.clone())
    }

    /// Iterates over the ports that verify client certificates, with their current verifiers.
    pub(crate) fn client_verifiers(&self) -> impl Iterator<Item = (Port, Arc<ClientVerifier>)> {
        self.tls_ports.iter().filter_map(|tls| Some((tls.port(), tls.client_verifier()?)))
    }

    fn accepts_plain(&self, port: Port) -> bool {
        self.tls_ports.iter().any(|tls_port| tls_port.port() == port && tls_port.accepts_plain())
    }

    /// Creates the transport that connections to `port` use unless a preface selects another.
    pub fn default_transport(&mut self, port: Port) -> Transport {
        if let Some(tls_port) = self.tls_ports.iter().find(|tls_port| tls_port.port() == port) {
            let tls = Tls::accept(tls_port.config()).expect("a loaded TLS config is valid");
            return Transport::Tls(Box::new(tls));
        }
        match port {
            Port::Proxy | Port::Upstream | Port::Admin | Port::Redirect => Transport::Plain,
            Port::Gossip => self.noise(Noise::accept),
        }
    }

    fn noise(&mut self, make: fn(&ClusterSecrets, Seed) -> Noise) -> Transport {
        let Some(cluster) = &self.cluster_secrets else { return Transport::Plain };
        self.created_count += 1;
        let cluster = cluster.read().unwrap_or_else(PoisonError::into_inner).clone();
        Transport::Noise(Box::new(make(&cluster, self.seed.fork_at("wire", self.created_count))))
    }
}

impl Transport {
    /// Returns the transport's session, or `None` for plain TCP.
    pub fn session(&mut self) -> Option<&mut dyn Session> {
        match self {
            Self::Plain => None,
            Self::Noise(noise) => Some(&mut **noise),
            Self::Tls(tls) => Some(&mut **tls),
            Self::Connect(connect) => Some(&mut **connect),
        }
    }

    /// Returns whether the transport is ready for application data, so that the state machine can
    /// be notified of the connection.
    pub fn is_open(&self) -> bool {
        match self {
            Self::Plain => true,
            Self::Noise(noise) => noise.is_open(),
            Self::Tls(tls) => tls.is_open(),
            Self::Connect(_) => false,
        }
    }
}

/// How far the number of connections may exceed the connection limit because of pending handshakes.
/// The state machine can evict an old connection to make room for a new one only after the new
/// one's handshake is complete.
const HANDSHAKE_RESERVE: usize = 32;

/// The fixed prefix of the Noise prologue, which is followed by the cluster name.
const PROLOGUE: &[u8] = b"pico.node.v1 ";
