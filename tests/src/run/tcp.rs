//! Starts the clients and services of a run whose endpoints carry TCP.

use super::Run;
use super::boot::PORTS;
use crate::actors::tcp::{Plans, TcpPeer};
use crate::case::{Member, Role};
use crate::kernel::{Place, ProcessId};
use core::net::SocketAddr;
use pico_core::Seed;
use pico_core::host::{Address, Port};
use pico_core::id::WorkerId;

impl Run {
    /// Returns the plans of the TCP connections.
    pub fn tcp_plans(&self) -> Plans {
        let seed = Seed::from_u64(self.case.seed).fork("tcp");
        Plans::new(seed, self.case.shape.endpoints, &self.case.load)
    }

    /// Returns the TCP clients or services, including those that have exited.
    pub fn tcp_peers(&self, role: Role) -> impl Iterator<Item = (Member, &TcpPeer)> {
        let machines = self.tcp_machines.iter().filter(move |(member, _)| member.role == role);
        machines.map(|(member, machine)| (*member, self.world.host::<TcpPeer>(*machine)))
    }

    pub(super) fn add_tcp_service(&mut self, member: Member, process: ProcessId) {
        let service = TcpPeer::service(self.tcp_plans());
        let machine = self.world.add_machine(place(process), &name(member), |_, _| service);
        self.world.listen(SocketAddr::new(member.ip(), TCP_SERVICE), Port::Proxy, vec![machine]);
        self.tcp_machines.push((member, machine));
    }

    pub(super) fn add_tcp_client(&mut self, member: Member, process: ProcessId, late: bool) {
        let (shape, load) = (&self.case.shape, &self.case.load);
        let front = if shape.balancer { Role::Balancer } else { Role::Node };
        // A late client must succeed at its only attempt, so it avoids hosts that are gone.
        let is_usable = |host: &Member| !late || self.instances.current(*host).is_some();
        let hosts: Vec<_> = shape.hosts().into_iter().filter(|host| host.role == front).collect();
        let usable = hosts.iter().copied().filter(is_usable).collect::<Vec<_>>();
        let hosts = if usable.is_empty() { hosts } else { usable };
        let addresses = hosts.iter().map(|host| SocketAddr::new(host.ip(), PORTS[0].1)).collect();
        let (plans, proxy) = (self.tcp_plans(), (addresses, self.wire()));
        let ids = load.share(member.at, shape.clients, late);
        let machine = self.world.add_machine(place(process), &name(member), |_, now| {
            TcpPeer::client(plans, proxy, ids, (now, load.every.0))
        });
        self.enable_tls_client(machine);
        self.tcp_machines.push((member, machine));
    }
}

const fn place(process: ProcessId) -> Place {
    Place { process, address: Address::Worker(WorkerId(0)) }
}

fn name(member: Member) -> String {
    format!("{}/tcp", member.name())
}

/// The port on which TCP services listen.
pub(super) const TCP_SERVICE: u16 = 3001;
