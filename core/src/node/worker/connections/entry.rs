//! One connection of any kind, with the worker's bookkeeping for it.

use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::interface::host::{self, Interest};
use crate::node::connections::admin::AdminConnection;
use crate::node::connections::client::{
    http1::Http1Connection, http2::Http2Connection, tcp::TcpConnection,
};
use crate::node::connections::connection::{Connection, Role};
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::connections::tunnel::inbound::InboundLink;
use crate::node::connections::tunnel::outbound::OutboundLink;
use crate::node::model::snapshot::Snapshot;
use crate::node::worker::io::Io;

/// A connection of any kind.
#[derive(Debug)]
pub(in crate::node::worker) enum Kind {
    /// A client connection that uses HTTP/1.
    Http1(Box<Http1Connection>),
    /// A client connection that uses HTTP/2.
    Http2(Box<Http2Connection>),
    /// A client connection to a TCP endpoint.
    Tcp(Box<TcpConnection>),
    /// An agent connection.
    Agent(Box<AgentConnection>),
    /// A connection to the admin port.
    Admin(Box<AdminConnection>),
    /// A link from this node to another node.
    Outbound(Box<OutboundLink>),
    /// A connection from another node to this node.
    Inbound(Box<InboundLink>),
}

/// A connection together with the worker's bookkeeping for it.
#[derive(Debug)]
pub(in crate::node::worker) struct Entry {
    pub(in crate::node::worker) kind: Kind,
    /// The read and write interest last reported to the driver.
    interest: Interest,
    /// Whether the connection is in one of the worker's queues of connections to poll.
    pub(super) is_dirty: bool,
    /// Whether the ledger's next measurement includes the connection.
    pub(super) awaits_measurement: bool,
    /// The role under which the worker currently counts the connection.
    pub(super) counted_role: Option<Role>,
    /// The wall-clock time last passed to the connection.
    unix_time: Option<UnixTime>,
    /// The serial number of the registry last passed to the connection.
    registry_serial: u64,
    /// The serial number of the routes last passed to the connection.
    routes_serial: u64,
    /// The earliest deadline that the timer queue holds for the connection.
    pub(super) scheduled_deadline: Option<Instant>,
    /// Whether the node counts the connection against a quota.
    pub(in crate::node::worker) quota_state: QuotaState,
    /// The time of the last socket event.
    pub(in crate::node::worker) last_io: Instant,
}

/// The quotas that count a connection. An agent on the proxy port counts as a client too.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(in crate::node::worker) struct QuotaState {
    /// Whether the quota of the connection's address has yet to be checked. The socket is not read
    /// until then.
    pub(in crate::node::worker) is_pending: bool,
    /// Whether the first worker must be notified when the connection closes.
    pub(in crate::node::worker) counts_as_client: bool,
    /// Whether the control plane must be notified when the connection closes.
    pub(in crate::node::worker) counts_as_agent: bool,
}

impl Entry {
    /// Wraps a new connection, for which no interest has been reported to the driver yet.
    pub(in crate::node::worker) fn new(kind: Kind) -> Self {
        Self {
            kind,
            interest: Interest::default(),
            is_dirty: false,
            awaits_measurement: false,
            counted_role: None,
            unix_time: None,
            registry_serial: 0,
            routes_serial: 0,
            scheduled_deadline: None,
            quota_state: QuotaState::default(),
            last_io: Instant::ZERO,
        }
    }

    /// Converts an HTTP/1 client connection to another kind of client connection.
    pub(in crate::node::worker) fn convert_http1(
        self,
        convert: impl FnOnce(Http1Connection) -> Kind,
    ) -> Self {
        let kind = if let Kind::Http1(client) = self.kind { convert(*client) } else { self.kind };
        Self { kind, unix_time: None, ..self }
    }

    /// Returns the connection as a trait object.
    pub(in crate::node::worker) fn connection(&self) -> &dyn Connection {
        match &self.kind {
            Kind::Http1(client) => &**client,
            Kind::Http2(client) => &**client,
            Kind::Tcp(client) => &**client,
            Kind::Agent(agent) => &**agent,
            Kind::Admin(admin) => &**admin,
            Kind::Outbound(link) => &**link,
            Kind::Inbound(link) => &**link,
        }
    }

    /// Returns the connection as a mutable trait object.
    pub(in crate::node::worker) fn connection_mut(&mut self) -> &mut dyn Connection {
        match &mut self.kind {
            Kind::Http1(client) => &mut **client,
            Kind::Http2(client) => &mut **client,
            Kind::Tcp(client) => &mut **client,
            Kind::Agent(agent) => &mut **agent,
            Kind::Admin(admin) => &mut **admin,
            Kind::Outbound(link) => &mut **link,
            Kind::Inbound(link) => &mut **link,
        }
    }

    /// Passes the worker's registry and routes to the connection, if they have changed.
    pub(in crate::node::worker) fn update_tables(&mut self, io: &Io) {
        if self.registry_serial != io.snapshot.registry.serial {
            self.set_snapshot(&io.snapshot);
        }
        if self.routes_serial != io.routes_serial {
            self.routes_serial = io.routes_serial;
            if let Some(admission) = self.connection_mut().admission() {
                admission.routes = Arc::downgrade(&io.routes);
            }
        }
    }

    #[cold]
    pub(in crate::node::worker) fn set_snapshot(&mut self, snapshot: &Arc<Snapshot>) {
        self.registry_serial = snapshot.registry.serial;
        if let Kind::Outbound(link) = &mut self.kind {
            link.snapshot = Arc::clone(snapshot);
        } else if let Some(admission) = self.connection_mut().admission() {
            admission.snapshot = Arc::clone(snapshot);
        }
    }

    /// Returns the connection after updating its wall-clock time and its registry. Use this for
    /// inputs that may start a request or produce a response.
    pub(in crate::node::worker) fn refreshed_connection(&mut self, io: &Io) -> &mut dyn Connection {
        self.update_tables(io);
        let changed = io
            .unix_time
            .filter(|_| core::mem::replace(&mut self.unix_time, io.unix_time) != io.unix_time);
        let connection = self.connection_mut();
        if let Some(unix_time) = changed {
            connection.set_unix_time(io.now(), unix_time);
        }
        connection
    }

    /// Returns the read capacity, which is 0 while the connection's quota check is pending.
    pub(in crate::node::worker) fn read_capacity(&self) -> usize {
        if self.quota_state.is_pending { 0 } else { self.connection().read_capacity() }
    }

    /// Reports changes of the connection's read and write interest to the driver.
    pub(in crate::node::worker) fn report_interest<L>(
        &mut self,
        conn: ConnId,
        actions: &mut VecDeque<host::Action<L>>,
    ) {
        let mut interest = self.interest;
        let connection = self.connection();
        interest.update(conn, connection.outbox(), self.read_capacity(), actions);
        self.interest = interest;
    }
}
