//! Forwards one in-process stream to a TCP endpoint.

use crate::config::{FORWARD_KEYS, Forward, Refusal};
use crate::driver::in_process::DriverEnd;
use crate::driver::mail::Mailboxes;
use crate::driver::{Driver, DriverConfig, process};
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use crate::transport::stream::TransportFactory;
use crate::transport::tls::SuppliedTls;
use pico_core::host::{Address, Port};
use pico_core::id::WorkerId;
use pico_core::internal::forward::{Failure, Forwarder, Message, Report};
use pico_core::routing::EndpointId;
use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;

/// The address that stands for the peer of a stream that has none.
pub const NO_ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The configuration of a client's connections. The client's thread loads it for the first
/// connection, because loading reads TLS files.
pub(super) struct LazyForwardConfig {
    settings: Vec<(String, String)>,
    tls: SuppliedTls,
    loaded: OnceLock<Forward>,
}

impl LazyForwardConfig {
    /// `settings` are keys of `pico forward`, with their values.
    pub(super) const fn new(settings: Vec<(String, String)>, tls: SuppliedTls) -> Self {
        Self { settings, tls, loaded: OnceLock::new() }
    }

    pub(super) fn load(&self) -> Result<Forward, Refusal> {
        if let Some(config) = self.loaded.get() {
            return Ok(config.clone());
        }
        let sources =
            FORWARD_KEYS.sources_with_overrides(None, &self.settings)?.with_tls(self.tls.clone());
        let (config, _) = Forward::load(sources)?;
        if !config.secure && !self.tls.is_empty() {
            return Err(Refusal("tcp_server must start with https:// to use TLS options".into()));
        }
        Ok(self.loaded.get_or_init(|| config).clone())
    }
}

/// Creates the driver of a forwarder to `endpoint`, whose mailbox in `mailboxes` has the index
/// `me`.
pub fn forwarder<P: Platform>(
    config: &Forward,
    endpoint: &EndpointId,
    (mailboxes, me): (&Mailboxes<Message>, u16),
    listeners: Vec<std::net::TcpListener>,
) -> io::Result<Driver<P, Forwarder>> {
    let limits = Arc::new(config.limits.clone());
    let machine = Forwarder::new(config.options(endpoint.clone()), process::random_seed()?, limits);
    let transports =
        TransportFactory::plain().with_dial_profiles(config.dial_profile.iter().cloned().collect());
    let ports = listeners.into_iter().map(|listener| (Port::Proxy, listener)).collect();
    let me = Address::Worker(WorkerId(me));
    Driver::new(
        machine,
        DriverConfig { ports, transports, ..DriverConfig::plain(Clock::start(), mailboxes, me) },
    )
}

/// Forwards `stream` until it has closed, and passes on all reports before the last.
pub async fn run<P: Platform>(
    mut driver: Driver<P, Forwarder>,
    stream: DriverEnd,
    mut on_report: impl FnMut(&Report),
) -> Result<(), Failure> {
    let is_dropped = stream.disconnect_checker();
    let report_unacknowledged = stream.progress_reporter();
    driver.accept_in_process(stream, NO_ADDRESS);
    poll_fn(|cx| {
        let stopped = Pin::new(&mut driver).poll(cx);
        while let Some(report) = driver.host_mut().poll_report() {
            if let Report::Closed(outcome) = report {
                return Poll::Ready(outcome.failure.map_or(Ok(()), Err));
            }
            on_report(&report);
        }
        report_unacknowledged(driver.host().unacknowledged_bytes());
        if driver.host().only_awaits_unreachable_server() && is_dropped() {
            return Poll::Ready(Err(Failure::Stopped));
        }
        stopped.map(|()| Err(Failure::Stopped))
    })
    .await
}
