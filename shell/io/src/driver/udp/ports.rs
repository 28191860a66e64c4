//! A node's public UDP ports.

use super::{DATAGRAM_BYTES, DATAGRAMS_PER_TURN, Udp, batch_buffer, support};
use crate::driver::ready::{ReadyQueue, Token};
use crate::sys::platform::{Datagrams as _, Platform};
use crate::sys::socket_store;
use crate::sys::udp::PublicSocket;
use crate::transport::stream::{self, Stop};
use bytes::BytesMut;
use pico_core::Outbox;
use pico_core::host::ConnectionInfo;
use pico_core::id::{ConnId, ConnIds};
use pico_core::internal::ResourceLimit;
use pico_core::internal::udp::{DropCounts, DropReason, FlowKey, Flows, ReceiveOutcome};
use pico_core::routing::EndpointId;
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use std::collections::BTreeMap;
use std::io::{self, IoSliceMut};
use std::iter;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// A bound port for a worker to serve.
#[derive(Debug)]
pub struct UdpPort {
    /// The port's socket.
    pub socket: PublicSocket,
    /// The endpoint to which all flows go.
    pub endpoint: EndpointId,
    /// The tenant to whom the flows count when the table is full.
    pub tenant: Arc<str>,
    /// The worker's connection limit, and the limit on replies to one address in bytes per second.
    pub limits: (usize, usize),
}

/// The ports of one worker, with their flows.
pub(crate) struct Ports<P: Platform> {
    /// The ports by index. No index is used twice, so a flow cannot outlive its endpoint.
    open: BTreeMap<usize, Port<P>>,
    next_index: usize,
    flows: Option<Box<Flows>>,
    ready: Arc<ReadyQueue>,
}

struct Port<P: Platform> {
    socket: P::Datagrams,
    state: UdpSocketState,
    address: SocketAddr,
    endpoint: EndpointId,
    waker: Waker,
}

/// A change in the table of flows, which the driver must apply to its connections.
pub(crate) enum FlowChange {
    Opened { conn: ConnId, peer: SocketAddr, info: Box<ConnectionInfo> },
    Evicted(ConnId),
}

impl<P: Platform> Ports<P> {
    pub(super) fn new(ready: &Arc<ReadyQueue>) -> Self {
        Self { open: BTreeMap::new(), next_index: 0, flows: None, ready: Arc::clone(ready) }
    }

    pub(crate) fn open(&mut self, port: UdpPort) -> io::Result<()> {
        let UdpPort { socket: PublicSocket { socket, state, address }, endpoint, tenant, limits } =
            port;
        let socket = support::register::<P>(socket)?;
        let waker = self.ready.waker(Token::Udp(self.next_index));
        waker.wake_by_ref();
        let flows = self.flows.get_or_insert_with(|| Box::new(Flows::new(limits.0, limits.1)));
        flows.open_port(self.next_index, tenant);
        self.open.insert(self.next_index, Port { socket, state, address, endpoint, waker });
        self.next_index += 1;
        Ok(())
    }

    /// Limits the memory of the datagrams that wait for their tunnels.
    pub(crate) fn limit_queue_memory(&mut self, bytes: usize) {
        if let Some(flows) = &mut self.flows {
            flows.limit_queue_memory(bytes);
        }
    }

    /// Keeps the sockets open for the next process, if a service manager allows that.
    pub(crate) fn keep_for_successor(&self) {
        for socket in self.open.values().filter_map(|port| port.socket.socket()) {
            socket_store::keep(&socket);
        }
    }

    /// Closes the ports whose addresses match. Returns their flows, which the driver must close.
    pub(crate) fn close(&mut self, matches: impl Fn(SocketAddr) -> bool) -> Vec<ConnId> {
        let Some(flows) = &mut self.flows else { return Vec::new() };
        let closed = self.open.extract_if(.., |_, port| matches(port.address));
        closed.flat_map(|(index, _)| flows.close_port(index)).collect()
    }

    pub(super) fn drops(&mut self) -> Option<&mut DropCounts> {
        self.flows.as_mut().map(|flows| &mut flows.drops)
    }
}

impl<P: Platform> Udp<P> {
    /// Receives on a port, and calls `wake` for each flow that has become readable. Returns the
    /// changes of the table, and why receiving has stopped.
    pub(crate) fn receive(
        &mut self,
        index: usize,
        ids: &mut ConnIds,
        mut wake: impl FnMut(ConnId),
    ) -> (Vec<FlowChange>, Stop) {
        let mut changes = Vec::new();
        let (Some(port), Some(flows)) = (self.ports.open.get_mut(&index), &mut self.ports.flows)
        else {
            return (changes, Stop::Pending);
        };
        let space = batch_buffer(&mut self.buffer, RECEIVE_BATCH_SIZE);
        let mut metas = [RecvMeta::default(); RECEIVE_BATCH_SIZE];
        for _ in 0..DATAGRAMS_PER_TURN / RECEIVE_BATCH_SIZE {
            let mut slots = space.chunks_mut(DATAGRAM_BYTES);
            let mut slots = [(); RECEIVE_BATCH_SIZE]
                .map(|()| IoSliceMut::new(slots.next().unwrap_or_default()));
            let cx = &mut Context::from_waker(&port.waker);
            let read = &mut |socket: socket2::SockRef<'_>| {
                port.state.recv((&*socket).into(), &mut slots, &mut metas)
            };
            let count = match port.socket.poll_read_with(cx, read) {
                Poll::Ready(Ok(count)) => count,
                // Windows reports the ICMP error of an earlier reply here.
                Poll::Ready(Err(error)) if error.kind() != io::ErrorKind::Unsupported => continue,
                Poll::Ready(Err(_)) | Poll::Pending => return (changes, Stop::Pending),
            };
            let refused_before = flows.drops.get(DropReason::FlowLimit);
            for (meta, slot) in metas.iter().zip(&slots).take(count) {
                let key = FlowKey { socket_index: index, local_ip: meta.dst_ip, peer: meta.addr };
                // Receive offload can combine several datagrams of one sender.
                let datagrams = slot.get(..meta.len).unwrap_or_default().chunks(meta.stride.max(1));
                for datagram in datagrams.chain((meta.len == 0).then_some(&[][..])) {
                    let outcome = flows.receive(self.now, key, datagram, || ids.issue());
                    changes.extend(iter::from_fn(|| flows.poll_evicted()).map(FlowChange::Evicted));
                    match outcome {
                        ReceiveOutcome::Handled => {}
                        ReceiveOutcome::Readable(conn) => wake(conn),
                        ReceiveOutcome::Opened(conn) => {
                            let peer =
                                SocketAddr::new(key.peer.ip().to_canonical(), key.peer.port());
                            let info = Box::new(port.connection_info(&key));
                            changes.push(FlowChange::Opened { conn, peer, info });
                        }
                    }
                }
            }
            if flows.drops.get(DropReason::FlowLimit) > refused_before {
                self.reached_limits.add(ResourceLimit::UdpFlows, Some(&port.endpoint));
            }
        }
        (changes, Stop::Later)
    }

    /// Returns the socket of a flow's connection.
    pub(crate) fn flow_socket(&mut self, conn: ConnId) -> impl stream::Socket {
        Flow { udp: self, conn }
    }

    pub(crate) fn close_flow(&mut self, conn: ConnId) {
        self.ports.flows.iter_mut().for_each(|flows| flows.close(self.now, conn));
    }
}

impl<P: Platform> Port<P> {
    fn connection_info(&self, key: &FlowKey) -> ConnectionInfo {
        let local = key.local_ip.unwrap_or(self.address.ip()).to_canonical();
        let mut info = ConnectionInfo::default();
        info.local = Some((local, self.address.port()).into());
        info.endpoint = Some(self.endpoint.clone());
        info.is_udp = true;
        info
    }

    /// Sends a reply from the address that the client has called.
    fn send(&self, key: &FlowKey, contents: &[u8]) -> bool {
        let src_ip = key.local_ip.filter(|_| self.address.ip().is_unspecified());
        let reply =
            Transmit { destination: key.peer, ecn: None, contents, segment_size: None, src_ip };
        self.socket
            .socket()
            .is_some_and(|socket| self.state.try_send((&*socket).into(), &reply).is_ok())
    }
}

struct Flow<'a, P: Platform> {
    udp: &'a mut Udp<P>,
    conn: ConnId,
}

impl<P: Platform> stream::Socket for Flow<'_, P> {
    fn read(&mut self) -> Result<BytesMut, Stop> {
        let flows = self.udp.ports.flows.as_mut();
        flows.and_then(|flows| flows.read(self.udp.now, self.conn)).ok_or(Stop::Pending)
    }

    fn write(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        let Ports { open, flows, .. } = &mut self.udp.ports;
        let send = |key: &FlowKey, datagram: &[u8]| {
            open.get(&key.socket_index).is_some_and(|port| port.send(key, datagram))
        };
        if let Some(flows) = flows {
            let dropped_before = flows.drops.get(DropReason::ReplyLimit);
            outbox
                .pieces()
                .for_each(|piece| flows.write_replies(self.udp.now, self.conn, piece, send));
            if flows.drops.get(DropReason::ReplyLimit) > dropped_before {
                let port = flows.port_of(self.conn).and_then(|index| open.get(&index));
                let endpoint = port.map(|port| &port.endpoint);
                self.udp.reached_limits.add(ResourceLimit::UdpReplies, endpoint);
            }
        }
        Ok(outbox.len())
    }

    /// UDP has no FIN. The flow ends with its idle timeout.
    fn finish(&mut self) {}
}

/// The number of datagrams that one system call receives.
const RECEIVE_BATCH_SIZE: usize = 16;
