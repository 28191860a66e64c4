//! A node on background threads, and a load balancer for a cluster of them.

use super::watch::Watch;
use super::{Error, ErrorKind};
use crate::config::{SERVER_KEYS, Server};
use crate::driver::mail::Mailboxes;
use crate::driver::{LogSink, process};
use crate::embed::load_balancer::{Backend, BackendDirectory, Balancer};
use crate::log;
use crate::parse::text;
use crate::run::server::{Plan, watch_fatal_events};
use crate::sys::file_watch::wait_for_writers;
use crate::sys::listen;
use crate::sys::platform::Platform;
use crate::sys::thread::{lock, spawn};
use crate::transport::stream::TransportFactory;
use pico_core::host::Port;
use pico_core::internal::server::ToControlPlane;
use pico_core::log_event::LogEvent;
use pico_core::node::Message;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::catch_unwind;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::{fmt, io};

/// A handle to a running node. Dropping it starts a graceful shutdown.
pub struct Node {
    /// The addresses of the proxy, upstream, admin and gossip ports.
    pub addresses: [SocketAddr; 4],
    /// Whether the proxy port uses TLS.
    pub is_tls: bool,
    mailboxes: Mailboxes<Message>,
    status: Arc<Watch<Status>>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default, Debug)]
struct Status {
    joined: bool,
    exit_result: Option<Result<(), Error>>,
}

/// Reports the end of a node's thread, even after a panic.
struct ExitGuard(Arc<Watch<Status>>, Result<(), Error>);

impl Node {
    /// Binds the ports and starts a node. `settings` are configuration keys with their values, and
    /// take precedence over `file`. A node of a local cluster is a trial server with any settings.
    pub async fn start<P: Platform>(
        file: Option<String>,
        settings: Vec<(String, String)>,
        is_in_local_cluster: bool,
    ) -> Result<Self, Error> {
        let started = Arc::<Watch<Option<_>>>::default();
        let own = Arc::clone(&started);
        // Loading reads files and resolves names, which must not block the caller's executor.
        spawn("pico-start", move || {
            let node = catch_unwind(|| {
                Self::start_blocking::<P>(file.as_deref(), &settings, is_in_local_cluster)
            });
            own.update(|started| *started = Some(node.unwrap_or_else(|_| Err(panic_error()))));
        })?;
        started.wait(Option::take).await
    }

    fn start_blocking<P: Platform>(
        file: Option<&str>,
        settings: &[(String, String)],
        is_in_local_cluster: bool,
    ) -> Result<Self, Error> {
        let sources = SERVER_KEYS.sources_with_overrides(file, settings)?;
        let loaded = wait_for_writers(|| Server::load(sources, false));
        // The next node must see the file as it is then.
        file.inspect(|file| text::forget_cached(Path::new(file)));
        let (mut server, _) = loaded?;
        if is_in_local_cluster {
            server.make_disposable();
        }
        process::raise_macos_descriptors();
        if let Some(descriptors) = process::descriptor_limit() {
            server.fit_to_descriptor_limit(descriptors);
        }
        let is_tls = server.tls_ports.iter().any(|tls| tls.port() == Port::Proxy);
        let status = Arc::<Watch<Status>>::default();
        let seen = Arc::clone(&status);
        let log = log::events();
        let log_sink: LogSink = Arc::new(move |log_event| {
            if let LogEvent::Joined { .. } = log_event {
                seen.update(|status| status.joined = true);
            }
            log(log_event);
        });
        let (log_sink, fatal) = watch_fatal_events(log_sink, server.join_timeout);
        let plan = Plan::bind(server, log_sink)?;
        plan.log_ports()?;
        let [proxy, upstream, admin, gossip] = plan.ports().map(|(_, port)| port.local_addr());
        let addresses = [proxy?, upstream?, admin?, gossip?];
        let mailboxes = plan.mailboxes();
        let exit = ExitGuard(Arc::clone(&status), Err(panic_error()));
        let thread = spawn("pico-node", move || {
            let mut exit = exit;
            exit.1 = plan.run::<P>(false).map_err(Error::from).and_then(|()| {
                fatal.get().map_or(Ok(()), |why| Err(Error::new(ErrorKind::Config, why)))
            });
        })?;
        Ok(Self { addresses, is_tls, mailboxes, status, thread: Some(thread) })
    }

    /// Waits until the node has joined its cluster, or has stopped waiting for it.
    pub async fn ready(&self) -> Result<(), Error> {
        let stopped = || Err(Error::new(ErrorKind::Closed, "the node has shut down"));
        let check = |status: &mut Status| match status.exit_result.clone() {
            Some(ended) => Some(ended.and_then(|()| stopped())),
            None => status.joined.then_some(Ok(())),
        };
        self.status.wait(check).await
    }

    /// Starts a graceful shutdown.
    pub fn drain(&self) {
        self.mailboxes.send_to_control_plane(ToControlPlane::Drain);
    }

    /// Waits until the node has stopped.
    pub async fn stopped(&self) -> Result<(), Error> {
        self.status.wait(|status| status.exit_result.clone()).await
    }

    /// Stops the node as a crash would, and blocks until its sockets are closed.
    pub fn kill(&mut self) {
        self.mailboxes.abort();
        _ = self.thread.take().map(JoinHandle::join);
    }
}

fn panic_error() -> Error {
    Error::new(ErrorKind::Io, "the node panicked")
}

impl Drop for Node {
    fn drop(&mut self) {
        self.drain();
    }
}

impl Drop for ExitGuard {
    fn drop(&mut self) {
        self.0.update(|status| status.exit_result = Some(self.1.clone()));
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

/// A load balancer on a free loopback port, in front of the proxy ports of some nodes. Dropping it
/// closes its connections.
pub struct FrontProxy {
    /// The address that clients connect to.
    pub address: SocketAddr,
    directory: BackendDirectory,
    thread: Option<process::MachineThread<()>>,
}

impl FrontProxy {
    /// Starts a load balancer with `slots` empty places for nodes.
    pub fn start<P: Platform>(slots: usize) -> io::Result<Self> {
        let listener = listen::bind((Ipv4Addr::LOCALHOST, 0).into())?;
        let address = listener.local_addr()?;
        let directory = Arc::new(vec![None; slots].into());
        let ports = vec![(Port::Proxy, listener)];
        let shared = Arc::clone(&directory);
        let make = |now| Balancer::with_directory(now, shared);
        let thread = process::MachineThread::start::<P, _>(
            "pico-balancer",
            ports,
            TransportFactory::plain(),
            make,
        )?;
        Ok(Self { address, directory, thread: Some(thread) })
    }

    /// Sets the node that receives the new connections of a slot, or empties the slot.
    pub fn set_backend(&self, slot: usize, node: Option<&Node>) {
        let backend = node.map(|&Node { addresses: [proxy, upstream, admin, _], .. }| Backend {
            proxy,
            upstream,
            admin,
        });
        lock(&self.directory)[slot] = backend;
    }
}

impl Drop for FrontProxy {
    fn drop(&mut self) {
        if let Some(thread) = self.thread.take() {
            thread.send(());
            _ = thread.join();
        }
    }
}

impl fmt::Debug for FrontProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrontProxy").field("address", &self.address).finish_non_exhaustive()
    }
}
