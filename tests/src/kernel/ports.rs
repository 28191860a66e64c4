//! The part of a driver's turn that serves public ports and UDP flows.

use super::driver::{Conn, Line};
use super::turn::DriverTurn;
use super::udp::SMALL_LIMITS;
use crate::draw::Draw as _;
use core::fmt::Debug;
use core::net::SocketAddr;
use pico_core::host::{Fault, Host, Input, Notice, Port, PortChange, Transport};
use pico_core::id::ConnId;
use pico_core::internal::server::Protocol;
use pico_core::internal::udp::ReceiveOutcome;
use pico_io::transport::stream::Channel;

impl<L: Debug + 'static> DriverTurn<'_, L> {
    /// Opens and closes public ports as the state machine requests. Returns whether there were any
    /// changes.
    pub(super) fn change_ports(&mut self, host: &mut impl Host<Letter = L>) -> bool {
        let mut has_changed = false;
        while let Some(change) = host.poll_port_change() {
            let result = self.change_port(&change);
            if let Some(message) = host.notice(Notice::PortChanged(change.into(), result)) {
                self.sockets.push(Input::Letter(message), 0);
            }
            has_changed = true;
        }
        has_changed
    }

    fn change_port(&mut self, change: &PortChange) -> Result<(), String> {
        let machine = self.sockets.id;
        let address = change.address;
        let key = (machine, address.port(), change.protocol);
        self.out.public_ports.remove(&key);
        if change.protocol == Protocol::Udp {
            self.close_udp_ports(Some(address));
        } else {
            self.out.net.close_listener(address);
        }
        let Some(endpoint) = &change.endpoint else { return Ok(()) };
        if self.out.has_busy_ports && self.sockets.rng.chance(1, 4) {
            return Err("address in use".into());
        }
        self.out.public_ports.insert(key, endpoint.clone());
        if change.protocol == Protocol::Udp {
            self.out.net.bind(address, machine);
            let limits =
                if self.out.has_small_flow_tables { SMALL_LIMITS } else { change.flow_limits };
            self.sockets.udp.open_port(address, endpoint.clone(), change.tenant.clone(), limits);
        } else {
            let process = self.sockets.instance.process;
            self.out.net.listen(process, address, (Port::Proxy, None), vec![machine]);
        }
        Ok(())
    }

    /// Returns the channel of a new connection, if its destination is a public port.
    pub(super) fn public_channel(&self, local: SocketAddr, peer: SocketAddr) -> Option<Channel> {
        let endpoint =
            self.out.public_ports.get(&(self.sockets.id, local.port(), Protocol::Tcp))?;
        Some(Channel::for_public_port(endpoint.clone(), peer))
    }

    /// Closes one UDP port, or all with `None`, and their flows.
    pub(super) fn close_udp_ports(&mut self, only: Option<SocketAddr>) {
        for conn in self.sockets.udp.close_ports(only) {
            self.close_flow(conn);
        }
    }

    /// Assigns the datagrams that have arrived to their flows, and reports new flows.
    pub(super) fn receive_flows(&mut self, host: &impl Host<Letter = L>) {
        if self.sockets.is_holding {
            return;
        }
        for datagram in core::mem::take(&mut self.sockets.udp.arrived) {
            let (outcome, evicted) =
                self.sockets.udp.receive(self.now, &datagram, &mut self.sockets.ids);
            let decisions = self.sockets.udp.log.decisions.drain(..);
            self.out.flow_decisions.extend(decisions.map(|decision| (self.sockets.id, decision)));
            for conn in evicted {
                self.close_flow(conn);
            }
            match outcome {
                ReceiveOutcome::Handled => {}
                ReceiveOutcome::Readable(conn) => self.sockets.mark_ready(conn),
                ReceiveOutcome::Opened(conn) => {
                    let info = Box::new(self.sockets.udp.connection_info(datagram.to));
                    if let Some(message) = host.notice(Notice::Accepting { conn, info }) {
                        self.sockets.push_first(Input::Letter(message), datagram.cause);
                    }
                    let accepted = Input::Accepted { conn, port: Port::Proxy, peer: datagram.from };
                    self.sockets.push_first(accepted, datagram.cause);
                    self.add_udp_connection(
                        conn,
                        Channel::for_udp_flow(Port::Proxy, datagram.from),
                    );
                }
            }
        }
    }

    /// Opens an agent's socket to a UDP service.
    pub(super) fn connect_udp(&mut self, conn: ConnId, to: SocketAddr) {
        let sockets = &mut *self.sockets;
        sockets.udp.connect(conn, to, sockets.instance.process, sockets.id, self.out);
        let mut channel = sockets.transports.dial(to, Transport::Plain);
        let event = channel.connected();
        sockets.push_first(channel.input(conn, event), self.turn);
        self.add_udp_connection(conn, channel);
    }

    fn add_udp_connection(&mut self, conn: ConnId, channel: Channel) {
        let mut held = Conn::new(channel, Line::Udp);
        held.readiness.read_blocked = true;
        self.sockets.conns.insert(conn, held);
        self.sockets.mark_ready(conn);
    }

    fn close_flow(&mut self, conn: ConnId) {
        if let Some((input, cause)) = self.lost(conn, Fault::Reset) {
            self.sockets.push_first(input, cause);
        }
    }
}
