//! Runs an agent's admin port on its own thread.

use super::server::bind;
use crate::admin::metrics;
use crate::config::{AdminAddress, Refusal};
use crate::driver::DriverConfig;
use crate::driver::mail::Mailboxes;
use crate::driver::process::Threads;
use crate::log;
use crate::sys::clock::Clock;
use crate::sys::listen;
use crate::sys::platform::Platform;
use pico_core::agent::Message;
use pico_core::host::{Address, Port};
use pico_core::internal::agent::{AdminOptions, AdminPort};
use pico_core::internal::status::BuildInfo;
use std::net::TcpListener;
use std::{io, mem};

/// An admin port that is bound.
pub(super) struct BoundPort {
    listener: TcpListener,
    hosts: Option<Vec<String>>,
}

/// The thread of an admin port or an inspector, which serves requests until this value is dropped.
pub struct RunningServer {
    /// The mailbox of the thread's state machine.
    pub mailboxes: Mailboxes<Message>,
    /// The address of the thread's state machine.
    pub address: Address,
    /// The thread.
    pub threads: Threads<()>,
}

impl BoundPort {
    pub(super) fn new(AdminAddress { address, name }: &AdminAddress) -> Result<Self, Refusal> {
        let listener = bind("admin.bind-addr", *address, listen::bind).map_err(Refusal)?;
        // Protect a loopback port against DNS rebinding, as a node does.
        let is_loopback = address.ip().to_canonical().is_loopback();
        Ok(Self { listener, hosts: is_loopback.then(|| name.iter().cloned().collect()) })
    }

    /// Starts serving the status of the first `workers` workers of `mailboxes`.
    pub(super) fn run<P: Platform>(
        self,
        clock: Clock,
        mailboxes: &Mailboxes<Message>,
        workers: u16,
    ) -> io::Result<RunningServer> {
        log::listening("admin", self.listener.local_addr()?, false);
        let started_ms = Clock::milliseconds_since_1970();
        let build_info = BuildInfo { runtime: P::NAME, started_ms, ..BuildInfo::default() };
        let render = metrics::agent::write;
        let options = AdminOptions {
            worker_count: workers,
            allowed_hosts: self.hosts,
            build_info,
            render_metrics: render,
        };
        let ports = vec![(Port::Admin, self.listener)];
        let driver_config =
            DriverConfig { ports, ..DriverConfig::plain(clock, mailboxes, Address::Node) };
        let mut threads = Threads::default();
        threads.spawn::<P, _>("pico-admin", driver_config, || AdminPort::new(options), |_| ())?;
        Ok(RunningServer { mailboxes: mailboxes.clone(), address: Address::Node, threads })
    }
}

impl Drop for RunningServer {
    fn drop(&mut self) {
        self.mailboxes.send(self.address, Message::Drain);
        // The workers determine the agent's result, so ignore a failure of this thread.
        let _ = mem::take(&mut self.threads).join();
    }
}
