//! DNS lookups.

use super::connection::classify_error;
use super::ready::{ReadyQueue, Token};
use super::srv;
use crate::sys::platform::Platform;
use pico_core::host::Fault;
use pico_core::id::QueryId;
use socket2::{Domain, Socket, Type};
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// Resolves `host` for a CLI command, blocking the current thread. An IP address needs no lookup.
pub fn resolve_blocking<P: Platform>(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let found = P::block_on(P::resolve(host.to_owned(), port))?;
    found.map_err(|error| io::Error::other(format!("{host}: {error}")))
}

/// A driver's pending DNS lookups.
pub(crate) struct Resolver<P> {
    lookups: BTreeMap<QueryId, Lookup>,
    platform: PhantomData<P>,
}

/// The result of a DNS lookup: at least one address, or an error.
type LookupResult = Result<Vec<SocketAddr>, Fault>;

struct Lookup {
    future: Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>>>>,
    waker: Waker,
}

impl<P: Platform> Resolver<P> {
    pub(crate) fn new() -> Self {
        Self { lookups: BTreeMap::new(), platform: PhantomData }
    }

    /// Starts resolving a host name or an SRV name. Returns the result immediately for an IP
    /// address. Otherwise, call [`poll`](Self::poll) now and whenever the lookup's token is ready.
    pub(crate) fn start(
        &mut self,
        ask: QueryId,
        host: String,
        port: u16,
        ready: &Arc<ReadyQueue>,
    ) -> Option<LookupResult> {
        let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(&host);
        if let Ok(address) = bare.parse() {
            return Some(Ok(vec![SocketAddr::new(address, port)]));
        }
        let waker = ready.waker(Token::DnsLookup(ask));
        let future: Pin<Box<dyn Future<Output = _>>> = if srv::is_srv_name(&host) {
            Box::pin(srv::look_up(host, waker.clone()))
        } else {
            Box::pin(P::resolve(host, port))
        };
        self.lookups.insert(ask, Lookup { future, waker });
        None
    }

    /// Returns the result of a DNS lookup if it has completed.
    pub(crate) fn poll(&mut self, ask: QueryId) -> Option<LookupResult> {
        let open = self.lookups.get_mut(&ask)?;
        let answer = open.future.as_mut().poll(&mut Context::from_waker(&open.waker));
        let Poll::Ready(answer) = answer else { return None };
        self.lookups.remove(&ask);
        Some(match answer {
            Ok(addresses) if addresses.is_empty() => Err(Fault::NoSuchHost),
            Ok(addresses) => Ok(addresses),
            // The system resolver reports failures only as text, and uses the same text for an
            // unknown host and for running out of file descriptors.
            Err(error) if classify_error(&error) == Fault::Other => {
                Err(if is_out_of_resources() { Fault::Exhausted } else { Fault::NoSuchHost })
            }
            Err(error) => Err(classify_error(&error)),
        })
    }
}

/// Returns whether the process is out of file descriptors or memory, by trying to open a socket.
fn is_out_of_resources() -> bool {
    Socket::new(Domain::IPV4, Type::DGRAM, None)
        .is_err_and(|error| classify_error(&error) == Fault::Exhausted)
}
