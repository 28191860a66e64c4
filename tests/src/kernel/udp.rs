//! Presents UDP flows to a state machine as connections, with the production flow table.

use super::flow_log::{FlowLog, ObservedFlow};
use super::net::Datagram;
use super::world::Shared;
use super::{MachineId, ProcessId};
use bytes::BytesMut;
use core::net::SocketAddr;
use pico_core::host::{ConnectionInfo, Fault};
use pico_core::id::{ConnId, ConnIds};
use pico_core::internal::udp::{Decoder, DropCounts, FlowKey, Flows, Queue, ReceiveOutcome};
use pico_core::routing::EndpointId;
use pico_core::{Instant, Outbox};
use pico_io::transport::stream::Stop;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A node's public UDP ports, or an agent's sockets to UDP services.
#[derive(Default)]
pub(super) struct Udp {
    /// The datagrams that have arrived since the driver's last turn.
    pub(super) arrived: Vec<Datagram>,
    flows: Option<Flows>,
    pub(super) log: FlowLog,
    /// The open ports. As in production, no index is used twice.
    ports: BTreeMap<usize, (SocketAddr, EndpointId)>,
    next_index: usize,
    services: BTreeMap<ConnId, ServiceSocket>,
}

/// A socket that is connected to a UDP service.
struct ServiceSocket {
    local: SocketAddr,
    service: SocketAddr,
    queue: Queue,
    decoder: Decoder,
    failure: Option<Fault>,
}

impl Udp {
    pub(super) fn open_port(
        &mut self,
        address: SocketAddr,
        endpoint: EndpointId,
        tenant: Arc<str>,
        limits: (usize, usize),
    ) {
        let flows = self.flows.get_or_insert_with(|| Flows::new(limits.0, limits.1));
        flows.open_port(self.next_index, tenant);
        self.ports.insert(self.next_index, (address, endpoint));
        self.next_index += 1;
    }

    /// Closes one port, or all with `None`. Returns their flows, which the driver must close.
    pub(super) fn close_ports(&mut self, only: Option<SocketAddr>) -> Vec<ConnId> {
        let closed =
            self.ports.extract_if(.., |_, (address, _)| only.is_none_or(|only| only == *address));
        let mut conns = Vec::new();
        for (index, _) in closed {
            conns.extend(self.flows.iter_mut().flat_map(|flows| flows.close_port(index)));
        }
        conns
    }

    /// Opens an agent's socket for one flow.
    pub(super) fn connect(
        &mut self,
        conn: ConnId,
        service: SocketAddr,
        process: ProcessId,
        machine: MachineId,
        out: &mut Shared,
    ) {
        let local = out.net.next_source_address(process);
        out.net.bind(local, machine);
        let socket = ServiceSocket {
            local,
            service,
            queue: Queue::default(),
            decoder: Decoder::default(),
            failure: None,
        };
        self.services.insert(conn, socket);
    }

    /// Assigns a datagram to its connection. Also returns the flows that have made room.
    pub(super) fn receive(
        &mut self,
        now: Instant,
        datagram: &Datagram,
        ids: &mut ConnIds,
    ) -> (ReceiveOutcome, Vec<ConnId>) {
        let mut services = self.services.iter_mut();
        if let Some((conn, socket)) = services.find(|(_, socket)| socket.local == datagram.to) {
            socket.queue.push(now, &datagram.bytes, &mut DropCounts::default());
            return (ReceiveOutcome::Readable(*conn), Vec::new());
        }
        let port = self.ports.iter().find(|(_, (address, _))| *address == datagram.to);
        let (Some((&socket_index, (_, endpoint))), Some(flows)) = (port, &mut self.flows) else {
            return (ReceiveOutcome::Handled, Vec::new());
        };
        let key = FlowKey { socket_index, local_ip: None, peer: datagram.from };
        let outcome = flows.receive(now, key, &datagram.bytes, || ids.issue());
        let evicted: Vec<_> = core::iter::from_fn(|| flows.poll_evicted()).collect();
        let newcomer = ObservedFlow {
            client: datagram.from,
            port: datagram.to,
            tenant: endpoint.as_str().split('-').next().unwrap_or_default().into(),
            opened: now,
            last_datagram: now,
            is_answered: false,
            is_assured: false,
        };
        let opened = if let ReceiveOutcome::Opened(conn) = outcome { Some(conn) } else { None };
        self.log.on_request(newcomer, &evicted, opened);
        (outcome, evicted)
    }

    /// Describes a new flow of the port at `local`.
    pub(super) fn connection_info(&self, local: SocketAddr) -> ConnectionInfo {
        let port = self.ports.values().find(|(address, _)| *address == local);
        let mut info = ConnectionInfo::default();
        info.local = Some(local);
        info.endpoint = port.map(|(_, endpoint)| endpoint.clone());
        info.is_udp = true;
        info
    }

    pub(super) fn read(&mut self, now: Instant, conn: ConnId) -> Result<BytesMut, Stop> {
        if let Some(socket) = self.services.get_mut(&conn) {
            let bytes = socket.queue.pop(now, &mut DropCounts::default());
            return bytes.ok_or(socket.failure.map_or(Stop::Pending, Stop::Broken));
        }
        self.flows.as_mut().and_then(|flows| flows.read(now, conn)).ok_or(Stop::Pending)
    }

    /// Returns the datagrams that the bytes in `outbox` complete.
    pub(super) fn write(
        &mut self,
        now: Instant,
        conn: ConnId,
        outbox: &Outbox,
        cause: u64,
    ) -> Vec<Datagram> {
        let mut datagrams = Vec::new();
        let mut send = |from, to, bytes: &[u8]| {
            datagrams.push(Datagram { from, to, bytes: bytes.into(), cause });
        };
        for piece in outbox.pieces() {
            if let Some(socket) = self.services.get_mut(&conn) {
                socket.decoder.push(piece, |bytes| send(socket.local, socket.service, bytes));
            } else if let Some(flows) = &mut self.flows {
                self.log.on_reply(now, conn);
                flows.write_replies(now, conn, piece, |key, bytes| {
                    let Some((address, _)) = self.ports.get(&key.socket_index) else {
                        return false;
                    };
                    send(*address, key.peer, bytes);
                    true
                });
            }
        }
        datagrams
    }

    /// Fails an agent's socket, as an ICMP error does. A node's flows ignore such errors.
    pub(super) fn fail(&mut self, conn: ConnId, fault: Fault) {
        if let Some(socket) = self.services.get_mut(&conn) {
            socket.failure.get_or_insert(fault);
        }
    }

    pub(super) fn close(&mut self, now: Instant, conn: ConnId) {
        self.services.remove(&conn);
        self.log.on_close(now, conn);
        if let Some(flows) = &mut self.flows {
            flows.close(now, conn);
        }
    }
}

/// The number of flows that a single tenant can have on a worker, in a case with `udp`.
pub const SMALL_FLOW_TABLE: usize = 16;
/// The connection limit that results in that number, and the default limit on replies.
pub(super) const SMALL_LIMITS: (usize, usize) = (4 * SMALL_FLOW_TABLE, Flows::DEFAULT_REPLY_RATE);
