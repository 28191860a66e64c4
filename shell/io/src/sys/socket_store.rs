//! Passes listening sockets from one server process to the next, through the file descriptor store
//! of systemd.
//!
//! The kernel queues connections and datagrams while no process reads them, so a restart refuses
//! none. The state is global because the inherited descriptors belong to the whole process. Without
//! a call of [`open`], the other functions do nothing but bind.

use super::thread::{lock, spawn};
use socket2::{SockRef, Socket, Type};
use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;
use std::{io, mem, thread};

/// The sockets from the previous process that no port has adopted yet.
static INHERITED: Mutex<Vec<Inherited>> = Mutex::new(Vec::new());
static MANAGER: OnceLock<manager::Connection> = OnceLock::new();

struct Inherited {
    address: SocketAddr,
    kind: Type,
    socket: Socket,
    /// Whether a socket unit owns the socket, so that the manager never closes it.
    is_activated: bool,
}

/// Offers the previous process's `sockets` to the ports of this process, and connects to the
/// service manager, if there is one. `report_unused` receives the address of each socket of a socket
/// unit that no port adopts. The manager keeps such a socket open, so its clients hang.
pub fn open(sockets: Vec<Socket>, report_unused: fn(SocketAddr)) -> io::Result<()> {
    let names = std::env::var("LISTEN_FDNAMES").unwrap_or_default();
    let is_activated = names.split(':').any(|name| name != "pico");
    if let Some(connection) = manager::Connection::open() {
        // The manager's copies would keep a port open after this process has closed it or failed.
        MANAGER.get_or_init(|| connection).remove_all();
    }
    if sockets.is_empty() {
        return Ok(());
    }
    let mut all = Vec::new();
    let mut seen = HashSet::new();
    for socket in sockets {
        let address = socket.local_addr().ok().and_then(|address| address.as_socket());
        let (Some(address), Ok(kind)) = (address, socket.r#type()) else { continue };
        // After a restart, the socket of a socket unit also arrives from the store.
        if seen.insert((address, kind == Type::STREAM)) {
            all.push(Inherited { address, kind, socket, is_activated });
        }
    }
    *lock(&INHERITED) = all;
    let close_unused = move || {
        thread::park_timeout(ADOPTION_PERIOD);
        let unused = mem::take(&mut *lock(&INHERITED));
        for inherited in unused.iter().filter(|inherited| inherited.is_activated) {
            report_unused(inherited.address);
        }
    };
    spawn("pico-sockets", close_unused).map(drop)
}

/// Hands a socket to the service manager, which keeps it open for the next process.
pub(crate) fn keep(socket: &SockRef<'_>) {
    if let Some(manager) = MANAGER.get() {
        manager.store(socket);
    }
}

/// Takes an inherited socket with this address and type, if there is one.
pub(super) fn adopt(address: SocketAddr, kind: Type) -> Option<io::Result<Socket>> {
    // `:PORT` means all interfaces, which a socket unit can also write as `0.0.0.0:PORT`.
    let is_wildcard = |at: SocketAddr| at.ip().is_unspecified() && at.port() == address.port();
    let is_same = |inherited: &mut Inherited| {
        let is_equivalent =
            inherited.is_activated && is_wildcard(address) && is_wildcard(inherited.address);
        inherited.kind == kind && (inherited.address == address || is_equivalent)
    };
    let Inherited { socket, .. } = lock(&INHERITED).extract_if(.., is_same).next()?;
    Some(socket.set_nonblocking(true).map(|()| socket))
}

/// Returns the inherited socket with this address and type, or else the result of `bind`.
pub(super) fn adopt_or_bind(
    address: SocketAddr,
    kind: Type,
    bind: impl Fn() -> io::Result<Socket>,
) -> io::Result<Socket> {
    if let Some(adopted) = adopt(address, kind) {
        return adopted;
    }
    let is_in_use = |result: &io::Result<Socket>| {
        result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
    };
    let mut result = bind();
    // The configuration may have changed the port's IP address, as from loopback to all interfaces.
    let has_same_port = |inherited: &mut Inherited| {
        inherited.kind == kind && inherited.address.port() == address.port()
    };
    if is_in_use(&result) && lock(&INHERITED).extract_if(.., has_same_port).count() > 0 {
        // The manager closes its copies asynchronously.
        for _ in 0..REBIND_ATTEMPTS {
            result = bind();
            if !is_in_use(&result) {
                break;
            }
            thread::park_timeout(REBIND_INTERVAL);
        }
    }
    result
}

/// The protocol of `sd_notify(3)`. Errors are ignored, because their only effect is that a restart
/// refuses connections briefly, as it does without a manager.
#[cfg(target_os = "linux")]
mod manager {
    use rustix::net::{
        SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix, sendmsg_addr,
    };
    use socket2::SockRef;
    use std::io::IoSlice;
    use std::mem::MaybeUninit;
    use std::os::fd::{AsFd as _, BorrowedFd};
    use std::os::unix::net::UnixDatagram;
    use std::time::Duration;

    /// The socket stays unconnected, because an upgraded manager creates its own socket again.
    pub(super) struct Connection {
        socket: UnixDatagram,
        address: SocketAddrUnix,
    }

    impl Connection {
        pub(super) fn open() -> Option<Self> {
            let path = std::env::var("NOTIFY_SOCKET").ok()?;
            let address = match path.strip_prefix('@') {
                Some(name) => SocketAddrUnix::new_abstract_name(name.as_bytes()),
                None => SocketAddrUnix::new(path.as_str()),
            };
            let socket = UnixDatagram::unbound().ok()?;
            socket.set_write_timeout(Some(SEND_TIMEOUT)).ok()?;
            Some(Self { socket, address: address.ok()? })
        }

        pub(super) fn store(&self, socket: &SockRef<'_>) {
            // With polling, the manager would drop a UDP socket that has a pending error.
            self.send("FDSTORE=1\nFDNAME=pico\nFDPOLL=0", &[socket.as_fd()]);
        }

        pub(super) fn remove_all(&self) {
            self.send("FDSTOREREMOVE=1\nFDNAME=pico", &[]);
        }

        fn send(&self, text: &str, descriptors: &[BorrowedFd<'_>]) {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            if !descriptors.is_empty() {
                control.push(SendAncillaryMessage::ScmRights(descriptors));
            }
            let data = [IoSlice::new(text.as_bytes())];
            _ = sendmsg_addr(&self.socket, &self.address, &data, &mut control, SendFlags::NOSIGNAL);
        }
    }

    /// The time for which a manager with a full queue can block a worker.
    const SEND_TIMEOUT: Duration = Duration::from_millis(500);
}

/// Other systems have no manager that keeps sockets.
#[cfg(not(target_os = "linux"))]
mod manager {
    pub(super) enum Connection {}

    impl Connection {
        pub(super) const fn open() -> Option<Self> {
            None
        }

        pub(super) const fn store(&self, _socket: &socket2::SockRef<'_>) {
            match *self {}
        }

        pub(super) const fn remove_all(&self) {
            match *self {}
        }
    }
}

/// The time after which the inherited sockets that no port has adopted are closed. Public ports
/// open only once the node has restored its records.
const ADOPTION_PERIOD: Duration = Duration::from_secs(10);
const REBIND_ATTEMPTS: u32 = 200;
const REBIND_INTERVAL: Duration = Duration::from_millis(10);
