//! An example of a third-party `Platform` that wraps tokio's under a new name. It implements
//! only the items that the trait required in the last release.

use pico_runtime_tokio::Tokio;
use pico_shell::Platform;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};

pub(crate) struct Mine;

impl Platform for Mine {
    const NAME: &'static str = "mine";
    type Stream = <Tokio as Platform>::Stream;
    type Listener = <Tokio as Platform>::Listener;
    type Datagrams = <Tokio as Platform>::Datagrams;
    type Timer = <Tokio as Platform>::Timer;
    type Signals = <Tokio as Platform>::Signals;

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
        Tokio::timer()
    }

    fn signals() -> io::Result<Self::Signals> {
        Tokio::signals()
    }
}
