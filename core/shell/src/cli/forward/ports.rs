//! Forwards the connections to local ports.

use crate::config::Forward;
use crate::driver::mail::Post;
use crate::driver::process::{self, Task};
use crate::embed::connection::forwarder;
use crate::log;
use crate::parse::secret;
use crate::run::watch::Watcher;
use crate::sys::listen;
use crate::sys::platform::Platform;
use pico_core::internal::agent::Token;
use pico_core::internal::forward::Message;
use pico_core::routing::EndpointId;
use std::future::poll_fn;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::pin::Pin;
use std::time::Duration;

/// The bound ports of `pico forward`. Each has its own state machine, and all share one thread.
pub(in crate::cli) struct Ports {
    config: Forward,
    sockets: Vec<(EndpointId, TcpListener)>,
    post: Post<Message>,
}

impl Ports {
    /// Binds the address of every listener.
    pub(in crate::cli) fn bind(config: Forward) -> io::Result<Self> {
        let count = u16::try_from(config.listeners.len())
            .map_err(|_| io::Error::other("cannot listen on more than 65535 ports"))?;
        let bind = |(endpoint, addr): &(EndpointId, SocketAddr)| match listen::bind(*addr) {
            Ok(socket) => Ok((endpoint.clone(), socket)),
            Err(why) => Err(io::Error::other(format!("cannot listen on {addr}: {why}"))),
        };
        let sockets = config.listeners.iter().map(bind).collect::<io::Result<_>>()?;
        Ok(Self { config, sockets, post: Post::new(count) })
    }

    /// Returns the bound addresses, in the order of the listeners.
    pub(in crate::cli) fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        self.sockets.iter().map(|(_, socket)| socket.local_addr()).collect()
    }

    /// Returns a function that starts a graceful shutdown.
    pub(in crate::cli) fn drain(&self) -> impl Fn() + Send + use<> {
        let post = self.post.clone();
        move || post.send_to_workers(Message::Drain)
    }

    /// Forwards connections until a shutdown has completed. If `signals` is set, the first shutdown
    /// signal starts one, and the second exits the process.
    pub(in crate::cli) fn run<P: Platform>(self, signals: bool) -> io::Result<()> {
        let (_watcher, drain) = (self.watch_token()?, self.drain());
        let Self { config, sockets, post } = self;
        let server = &config.server_name();
        P::block_on(async {
            let signals = signals.then(P::signals).transpose()?;
            let mut tasks: Vec<Task<'_>> = Vec::new();
            for ((endpoint, socket), me) in sockets.into_iter().zip(0..=u16::MAX) {
                let address = socket.local_addr()?;
                let mut driver = forwarder::<P>(&config, &endpoint, (&post, me), Some(socket))?;
                log::forward::listening(&endpoint, address);
                tasks.push(Box::pin(poll_fn(move |cx| {
                    let result = Pin::new(&mut driver).poll(cx);
                    while let Some(report) = driver.host_mut().poll_report() {
                        log::forward::report(&endpoint, server, &report);
                    }
                    log::flush();
                    result
                })));
            }
            process::run_until_shutdown::<P>(tasks, signals.map(|it| (it, drain))).await
        })?
    }

    /// Sends each new token in the token file to the state machines.
    fn watch_token(&self) -> io::Result<Option<Watcher>> {
        let Some(file) = self.config.token_file.clone() else { return Ok(None) };
        let (post, mut current) = (self.post.clone(), self.config.token.clone());
        let poll = move || {
            // Ignore read errors: the file may be in the middle of an update.
            if let Ok(token) = secret::token("token-file", &file)
                && current.as_ref() != Some(&token)
            {
                post.send_to_workers(Message::Token(Token(token.clone())));
                current = Some(token);
            }
            POLL_INTERVAL
        };
        Watcher::spawn(POLL_INTERVAL, poll).map(Some)
    }
}

/// The polling interval of the token file.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
