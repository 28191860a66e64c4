//! Process-level facilities: driver threads, shutdown signals, randomness and OS limits.

use super::mail::Mailboxes;
use super::ready::ChildWaker;
use super::{Driver, DriverConfig};
use crate::log;
use crate::sys::clock::Clock;
use crate::sys::platform::{Platform, Signals as _};
use crate::sys::thread::{lock, spawn};
use crate::transport::stream::TransportFactory;
use aws_lc_rs::digest::{SHA256, digest};
use pico_core::host::{Address, Host, Port};
use pico_core::id::WorkerId;
use pico_core::{Instant, Seed};
use std::future::{Future, poll_fn};
use std::net::TcpListener;
use std::pin::Pin;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread::JoinHandle;
use std::{io, mem};

/// A boxed future that runs on the current thread.
pub type Task<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// A set of threads, each of which drives one state machine.
#[derive(Default)]
pub struct Threads<T> {
    threads: Vec<JoinHandle<io::Result<T>>>,
    running: Arc<RunningGuard>,
}

/// A reference-counted guard that every driver thread holds until it exits. Dropping the last
/// reference wakes the task that waits for all of the threads.
#[derive(Default)]
struct RunningGuard(Mutex<Option<Waker>>);

impl<T: Send + 'static> Threads<T> {
    /// Spawns a thread that drives the state machine built by `make`. `end` extracts the thread's
    /// result from the finished state machine. Blocks until the driver has started or failed to
    /// start.
    pub fn spawn<P: Platform, H: Host + 'static>(
        &mut self,
        name: &str,
        driver_config: DriverConfig<H::Letter>,
        make: impl FnOnce() -> H + Send + 'static,
        end: fn(&H) -> T,
    ) -> io::Result<()>
    where
        H::Letter: Send + 'static,
    {
        let (begun, begins) = channel();
        let running = Arc::clone(&self.running);
        let run = async move || {
            let mut driver = Driver::<P, H>::new(make(), driver_config)?;
            // Sending fails only if the spawning thread is gone.
            let _ = begun.send(());
            (&mut driver).await;
            Ok(end(driver.host()))
        };
        let thread = spawn(name, move || {
            let _running = running;
            P::block_on(run())?
        })?;
        if begins.recv().is_ok() {
            self.threads.push(thread);
            return Ok(());
        }
        join_thread(thread)
            .and_then(|_| Err(io::Error::other("a worker thread exited during startup")))
    }

    /// Returns a future that completes when all threads spawned so far have exited.
    pub fn all_exited(&mut self) -> Task<'static> {
        let running = Arc::downgrade(&mem::take(&mut self.running));
        Box::pin(poll_fn(move |cx| {
            let Some(running) = running.upgrade() else { return Poll::Ready(()) };
            *lock(&running.0) = Some(cx.waker().clone());
            Poll::Pending
        }))
    }

    /// Waits for all threads to exit and returns their results, or the first error.
    pub fn join(self) -> io::Result<Vec<T>> {
        let ends: Vec<_> = self.threads.into_iter().map(join_thread).collect();
        ends.into_iter().collect()
    }
}

impl Drop for RunningGuard {
    fn drop(&mut self) {
        if let Some(waker) = self.0.get_mut().unwrap_or_else(PoisonError::into_inner).take() {
            waker.wake();
        }
    }
}

fn join_thread<T>(thread: JoinHandle<io::Result<T>>) -> io::Result<T> {
    thread.join().unwrap_or_else(|_| Err(io::Error::other("a worker thread panicked")))
}

/// A standalone state machine that runs on its own thread and whose events are discarded.
pub struct MachineThread<L> {
    mailboxes: Mailboxes<L>,
    threads: Threads<()>,
}

impl<L: Send + 'static> MachineThread<L> {
    /// Starts a thread that drives the state machine built by `make`, with the given listeners and
    /// transports.
    pub fn start<P: Platform, H: Host<Letter = L> + 'static>(
        name: &str,
        ports: Vec<(Port, TcpListener)>,
        transports: TransportFactory,
        make: impl FnOnce(Instant) -> H + Send + 'static,
    ) -> io::Result<Self> {
        let clock = Clock::start();
        let mailboxes = Mailboxes::new(1);
        let mut threads = Threads::default();
        let driver_config = DriverConfig {
            ports,
            transports,
            ..DriverConfig::plain(clock, &mailboxes, STANDALONE_ADDRESS)
        };
        threads.spawn::<P, _>(name, driver_config, move || make(clock.now()), |_| ())?;
        Ok(Self { mailboxes, threads })
    }

    /// Sends a message to the state machine.
    pub fn send(&self, message: L) {
        self.mailboxes.send(STANDALONE_ADDRESS, message);
    }

    /// Waits for the state machine's thread to exit.
    pub fn join(self) -> io::Result<()> {
        self.threads.join().map(|_| ())
    }
}

const STANDALONE_ADDRESS: Address = Address::Worker(WorkerId(0));

/// Runs all tasks to completion. The first shutdown signal calls the `drain` callback, and the
/// second one exits the process immediately. If `drain` is `None`, signals are not handled.
pub async fn run_until_shutdown<P: Platform>(
    tasks: Vec<Task<'_>>,
    mut drain: Option<(P::Signals, impl FnMut())>,
) -> io::Result<()> {
    let mut draining = false;
    // Polling for signals can cost a system call, and most wakeups concern a single task. Give each
    // future its own waker, and poll only the futures that were woken.
    let mut tasks: Vec<_> = tasks.into_iter().map(|task| (task, ChildWaker::new())).collect();
    let mut signal = ChildWaker::new();
    poll_fn(move |cx| {
        if let (Some(waker), Some((signals, drain))) =
            (signal.take_if_woken(cx.waker()), &mut drain)
        {
            while signals.poll(&mut Context::from_waker(waker)).is_ready()
                || !draining && super::stop_request::is_sent(waker)
            {
                if draining {
                    log::forced_exit();
                    log::finish();
                    std::process::exit(1);
                }
                draining = true;
                drain();
            }
        }
        tasks.retain_mut(|(task, own)| {
            let poll = |waker| task.as_mut().poll(&mut Context::from_waker(waker));
            own.take_if_woken(cx.waker()).map(poll) != Some(Poll::Ready(()))
        });
        if tasks.is_empty() { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
    .await
}

/// Waits for the first shutdown signal.
pub async fn wait_for_signal<P: Platform>() -> io::Result<()> {
    let mut signals = P::signals()?;
    poll_fn(|cx| signals.poll(cx)).await;
    Ok(())
}

/// Returns 32 random bytes from the operating system.
pub fn random_bytes() -> io::Result<[u8; 32]> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

/// Generates the seed from which the state machines of this process derive all randomness.
pub(crate) fn random_seed() -> io::Result<Seed> {
    random_bytes().map(Seed::new)
}

/// Raises the soft limit on file descriptors to the hard limit, because every connection needs a
/// descriptor. Returns the resulting limit, or `None` if there is no limit.
pub fn raise_descriptor_limit() -> Option<u64> {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
        // If the OS refuses, continue with the current limit.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    }
    // macOS can refuse its own hard limit, which is "unlimited".
    raise_macos_descriptors();
    descriptor_limit()
}

/// On macOS, raises the soft limit on file descriptors from its default of 256, which allows only
/// about 100 listeners, to `OPEN_MAX`, which every version accepts.
pub(crate) fn raise_macos_descriptors() {
    #[cfg(target_os = "macos")]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        const OPEN_MAX: u64 = 10_240;
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        let wanted = maximum.map_or(OPEN_MAX, |maximum| maximum.min(OPEN_MAX));
        if current.is_some_and(|current| current < wanted) {
            let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum });
        }
    }
}

/// Returns the soft limit on file descriptors, or `None` if there is no limit.
pub(crate) fn descriptor_limit() -> Option<u64> {
    #[cfg(unix)]
    return rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    #[cfg(not(unix))]
    None
}

/// Returns the host name of this machine or container.
pub fn host_name() -> Option<String> {
    #[cfg(unix)]
    let name = rustix::system::uname().nodename().to_str().ok().map(str::to_owned);
    #[cfg(not(unix))]
    let name = std::env::var("COMPUTERNAME").ok();
    name.filter(|name| !name.is_empty())
}

/// Returns a number that identifies this machine across restarts, and reveals none of its names.
pub fn host_id() -> u64 {
    // Machines can share a default host name, and clones of an image can share the system's ID.
    let system_id = std::fs::read_to_string("/etc/machine-id").unwrap_or_default();
    let host_name = host_name().unwrap_or_default();
    let hash = digest(&SHA256, format!("pico machine\n{host_name}\n{system_id}").as_bytes());
    hash.as_ref().iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Returns the range from which outgoing connections get their ports. Available only on Linux.
pub fn ephemeral_ports() -> Option<std::ops::RangeInclusive<u16>> {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
    let (first, last) = range.trim().split_once(char::is_whitespace)?;
    Some(first.parse().ok()?..=last.trim().parse().ok()?)
}
