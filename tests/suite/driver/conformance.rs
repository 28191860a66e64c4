//! Runs the conformance suite on every runtime, and on one that breaks its contract.

use ::tokio::signal::unix::{Signal, SignalKind, signal};
use pico_runtime_tokio::Tokio;
use pico_shell::platform::{Platform, Signals, Timer};
use pico_sim::conformance;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

pico_support::on_each_platform!(runtime_keeps_its_contract);

fn runtime_keeps_its_contract<P: Platform>() {
    conformance::run::<P>();
}

#[test]
fn faulty_runtime_fails_exactly_the_rules_that_it_breaks() {
    let failures = conformance::failures::<Faulty>();
    let count = |word| failures.iter().filter(|failure| failure.rule.contains(word)).count();
    assert!(count("timer") > 0, "{failures:?}");
    // Under `nohup`, SIGHUP has no effect on any runtime.
    assert!(count("SIGHUP") == 3 || pico_shell::platform::ignores_hangup(), "{failures:?}");
    assert_eq!(count("timer") + count("SIGHUP"), failures.len(), "{failures:?}");
}

/// Like [`Tokio`], but its timers fire early, and it does not handle SIGHUP.
struct Faulty;

struct EarlyTimer(<Tokio as Platform>::Timer);

struct WithoutHangup([Signal; 2]);

impl Timer for EarlyTimer {
    fn set(&mut self, at: Instant) {
        self.0.set(at.checked_sub(Duration::from_secs(1)).unwrap_or(at));
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.0.poll(cx)
    }
}

impl Signals for WithoutHangup {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let has_signal = self.0.iter_mut().any(|signal| signal.poll_recv(cx).is_ready());
        if has_signal { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Platform for Faulty {
    const NAME: &'static str = "faulty";
    type Stream = <Tokio as Platform>::Stream;
    type Listener = <Tokio as Platform>::Listener;
    type Datagrams = <Tokio as Platform>::Datagrams;
    type Timer = EarlyTimer;
    type Signals = WithoutHangup;

    fn block_on<F: Future>(future: F) -> io::Result<F::Output> {
        Tokio::block_on(future)
    }

    fn listener(bound: TcpListener) -> io::Result<Self::Listener> {
        Tokio::listener(bound)
    }

    fn stream(accepted: TcpStream) -> io::Result<Self::Stream> {
        Tokio::stream(accepted)
    }

    fn datagrams(bound: UdpSocket) -> io::Result<Self::Datagrams> {
        Tokio::datagrams(bound)
    }

    fn connect(to: SocketAddr) -> impl Future<Output = io::Result<Self::Stream>> + 'static {
        Tokio::connect(to)
    }

    fn resolve(
        host: String,
        port: u16,
    ) -> impl Future<Output = io::Result<Vec<SocketAddr>>> + 'static {
        Tokio::resolve(host, port)
    }

    fn timer() -> Self::Timer {
        EarlyTimer(Tokio::timer())
    }

    fn signals() -> io::Result<Self::Signals> {
        Ok(WithoutHangup([signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?]))
    }
}
