//! Forwards the connections to local ports.

use pico_core::internal::forward::Message;
use pico_core::routing::EndpointId;
use pico_io::config::Forward;
use pico_io::driver::mail::Mailboxes;
use pico_io::driver::process::{self, Task};
use pico_io::embed::connection::forwarder;
use pico_io::log;
use pico_io::run::{memory_limit, watch_forwarder_token};
use pico_io::sys::listen;
use pico_io::sys::platform::Platform;
use std::future::poll_fn;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::pin::Pin;

/// The bound ports of `pico forward`. Each has its own state machine, and all share one thread.
pub(in crate::commands) struct BoundPorts {
    config: Forward,
    sockets: Vec<(EndpointId, Vec<TcpListener>)>,
    mailboxes: Mailboxes<Message>,
}

impl BoundPorts {
    /// Binds the addresses of every listener.
    pub(in crate::commands) fn bind(config: Forward) -> io::Result<Self> {
        let count = u16::try_from(config.listeners.len())
            .map_err(|_| io::Error::other("cannot listen on more than 65535 ports"))?;
        let bind = |(endpoint, all): &(EndpointId, Vec<_>)| Ok((endpoint.clone(), bind_all(all)?));
        let sockets = config.listeners.iter().map(bind).collect::<io::Result<_>>()?;
        Ok(Self { config, sockets, mailboxes: Mailboxes::new(count) })
    }

    /// Returns the first bound address of each listener.
    pub(in crate::commands) fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        self.sockets.iter().map(|(_, sockets)| sockets[0].local_addr()).collect()
    }

    /// Returns a function that starts a graceful shutdown.
    pub(in crate::commands) fn drain_trigger(&self) -> impl Fn() + Send + use<> {
        let mailboxes = self.mailboxes.clone();
        move || mailboxes.send_to_workers(Message::Drain)
    }

    /// Forwards connections until a shutdown has completed. If `signals` is set, the first shutdown
    /// signal starts one, and the second exits the process.
    pub(in crate::commands) fn run<P: Platform>(self, signals: bool) -> io::Result<()> {
        let _watcher = watch_forwarder_token(&self.config, self.mailboxes.clone())?;
        let _memory_watcher = memory_limit::watch()?;
        let drain = self.drain_trigger();
        let Self { config, sockets, mailboxes } = self;
        let server = &config.server_name();
        P::block_on(async {
            let signals = signals.then(P::signals).transpose()?;
            let mut tasks: Vec<Task<'_>> = Vec::new();
            for ((endpoint, bound), me) in sockets.into_iter().zip(0..=u16::MAX) {
                let addresses: Vec<_> =
                    bound.iter().map(TcpListener::local_addr).collect::<io::Result<_>>()?;
                let mut driver = forwarder::<P>(&config, &endpoint, (&mailboxes, me), bound)?;
                log::forward::listening(&endpoint, &addresses);
                tasks.push(Box::pin(poll_fn(move |cx| {
                    let result = Pin::new(&mut driver).poll(cx);
                    while let Some(report) = driver.host_mut().poll_report() {
                        log::forward::report(&endpoint, server, &report);
                    }
                    log::flush();
                    result
                })));
            }
            process::run_until_shutdown::<P>(tasks, signals.map(|signals| (signals, drain))).await
        })?
    }
}

/// Binds the addresses of one listener to the same port, and returns at least one socket.
fn bind_all(addresses: &[SocketAddr]) -> io::Result<Vec<TcpListener>> {
    // The port that the system chooses for the first address can be in use on another address.
    let is_any_port = addresses.first().is_some_and(|address| address.port() == 0);
    if is_any_port && let Some(sockets) = (0..BIND_RETRIES).find_map(|_| bind_once(addresses).ok())
    {
        return Ok(sockets);
    }
    bind_once(addresses)
}

/// Skips the addresses that this machine lacks. All others must be free, because a client that
/// connects by name could otherwise send its password to another program.
fn bind_once(addresses: &[SocketAddr]) -> io::Result<Vec<TcpListener>> {
    let mut sockets = Vec::<TcpListener>::new();
    let mut error = None;
    for mut address in addresses.iter().copied() {
        if let Some(first) = sockets.first() {
            address.set_port(first.local_addr()?.port());
        }
        let describe = |why| io::Error::other(format!("cannot listen on {address}: {why}"));
        match listen::bind(address) {
            Ok(socket) => sockets.push(socket),
            Err(why) if why.kind() != io::ErrorKind::AddrInUse => {
                _ = error.get_or_insert(describe(why));
            }
            Err(why) => return Err(describe(why)),
        }
    }
    error.filter(|_| sockets.is_empty()).map_or(Ok(sockets), Err)
}

/// The number of further ports to try for port 0. Even one conflict is rare.
const BIND_RETRIES: usize = 8;
