//! Runs the load balancer on its own thread with real sockets.

use super::{Backend, Balancer};
use crate::driver::process::MachineThread;
use crate::sys::platform::Platform;
use crate::transport::stream::TransportFactory;
use pico_core::host::Port;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

/// Handle to a running load balancer.
pub struct BalancerThread {
    /// The address that clients connect to.
    pub proxy: SocketAddr,
    /// The address that agents connect to.
    pub upstream: SocketAddr,
    balancer: MachineThread<()>,
}

impl BalancerThread {
    /// Starts forwarding connections from the two listeners to `backends`.
    pub fn start<P: Platform>(
        proxy: TcpListener,
        upstream: TcpListener,
        backends: Vec<Backend>,
    ) -> io::Result<Self> {
        let addresses = (proxy.local_addr()?, upstream.local_addr()?);
        let ports = vec![(Port::Proxy, proxy), (Port::Upstream, upstream)];
        // No deregistration delay is needed: a node fails its readiness probe well before it exits.
        let make = |now| Balancer::new(now, backends, Duration::ZERO).naming_remote_clients();
        let balancer =
            MachineThread::start::<P, _>("pico-balancer", ports, TransportFactory::plain(), make)?;
        Ok(Self { proxy: addresses.0, upstream: addresses.1, balancer })
    }

    /// Stops the load balancer, dropping its open connections, and waits for its thread to exit.
    pub fn stop(self) -> io::Result<()> {
        self.balancer.send(());
        self.balancer.join()
    }
}
