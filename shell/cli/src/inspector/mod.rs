//! The request inspector: a web page and a JSON API on loopback that show an agent's requests
//! (`spec/inspector.md`).

mod account;
mod body;
mod curl;
mod decompress;
mod edit;
mod filter;
mod json;
mod mask;
mod parts;
mod powershell;
mod reply;
mod route;
mod search;
mod server;
mod store;
mod stream;

use data_encoding::HEXLOWER;
use pico_core::agent::ListenerOptions;
use pico_core::host::Port;
use pico_core::internal::host::Recipient;
use pico_io::config::{Agent, Refusal};
use pico_io::driver::DriverConfig;
use pico_io::driver::process::{self, Threads};
use pico_io::log;
use pico_io::run::agent::Plan;
use pico_io::run::agent_admin::RunningServer;
use pico_io::run::exposed_ports::{self, DEFAULT_INSPECTOR_PORTS};
use pico_io::run::server::bind;
use pico_io::sys::clock::Clock;
use pico_io::sys::listen;
use pico_io::sys::platform::Platform;
pub use powershell::{CurlOption, powershell_command};
pub use server::{Client, Options, Server};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

/// An inspector whose port is bound.
pub(crate) struct BoundInspector {
    listener: TcpListener,
    address: SocketAddr,
    options: Options,
}

impl BoundInspector {
    /// Binds the inspector's port and makes `agent` capture its calls, if the inspector is enabled.
    pub(crate) fn new(
        agent: &mut Agent,
        listeners: &[ListenerOptions],
    ) -> Result<Option<Self>, Refusal> {
        let settings = &mut agent.inspector;
        if settings.enabled != Some(true) {
            return Ok(None);
        }
        let loopback = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        // A service may start later than its agent, so leave its port free.
        let is_unused = |port: &u16| {
            let mut routes = listeners.iter().flat_map(|listener| &listener.routes);
            !listeners.iter().any(|listener| listener.service.port == *port)
                && !routes.any(|route| route.backend.service.port == *port)
                && !exposed_ports::is_exposed(*port)
        };
        let usual = DEFAULT_INSPECTOR_PORTS.filter(|_| settings.port.is_none()).filter(is_unused);
        let listener = match usual.map(loopback).find_map(|address| listen::bind(address).ok()) {
            Some(listener) => listener,
            None => bind("inspector.port", loopback(settings.port.unwrap_or(0)), listen::bind)
                .map_err(Refusal)?,
        };
        let address = listener.local_addr().map_err(|why| Refusal(why.to_string()))?;
        settings.bound_port = Some(address.port());
        let random = process::random_bytes()
            .map_err(|why| Refusal(format!("inspect: cannot generate a key: {why}")))?;
        let options = Options {
            port: address.port(),
            key: HEXLOWER.encode(&random[..route::KEY_BYTES]),
            is_own_connection: account::is_own_connection,
            body_bytes: settings.body_bytes,
            store_bytes: settings.store_bytes(),
            unix_ms: Clock::milliseconds_since_1970,
            is_exposed: exposed_ports::is_exposed,
        };
        Ok(Some(Self { listener, address, options }))
    }

    /// Returns the URL to print. It has the key, unless other accounts could read the output.
    pub(crate) fn url_for_stdout(&self) -> String {
        if account::is_stdout_private() {
            format!("{}/{}", self.origin(), self.options.key)
        } else {
            self.origin()
        }
    }

    fn origin(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Starts serving the calls of the workers of `plan` on a thread of its own.
    pub(crate) fn run<P: Platform>(self, plan: &Plan) -> io::Result<RunningServer> {
        log::inspector_listening(self.address, &self.origin());
        let mailboxes = plan.mailboxes();
        let options = self.options;
        let ports = vec![(Port::Admin, self.listener)];
        let address = Recipient::Inspector.address();
        let driver_config =
            DriverConfig { ports, ..DriverConfig::plain(plan.clock(), &mailboxes, address) };
        let mut threads = Threads::default();
        threads.spawn::<P, _>(
            "pico-inspector",
            driver_config,
            move || Server::new(options),
            |_| (),
        )?;
        Ok(RunningServer { mailboxes, address, threads })
    }
}
