//! The threads of a process, the machines on them, and its signals.

use crate::driver::{Driver, Wiring};
use crate::platform::{Platform, Signals as _};
use crate::ready::ChildWaker;
use crate::wire::Wires;
use crate::{Clock, Post, log};
use pico_core::host::{Address, Host, Port};
use pico_core::id::WorkerId;
use pico_core::{Instant, Seed};
use std::future::{Future, poll_fn};
use std::net::TcpListener;
use std::pin::Pin;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread::{Builder, JoinHandle};
use std::{io, mem};

/// What a thread runs.
pub(crate) type Task<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// Threads of a process, each of which drives one machine.
#[derive(Default)]
pub(crate) struct Threads<T> {
    threads: Vec<JoinHandle<io::Result<T>>>,
    running: Arc<Running>,
}

/// What all threads hold until they end: the last one wakes whoever waits for that.
#[derive(Default)]
struct Running(Mutex<Option<Waker>>);

impl<T: Send + 'static> Threads<T> {
    /// Drives a machine on a thread of its own; `end` says what became of it. Returns when the
    /// driver has begun, or why it could not.
    pub(crate) fn spawn<P: Platform, H: Host + 'static>(
        &mut self,
        name: String,
        wiring: Wiring<H::Letter>,
        make: impl FnOnce() -> H + Send + 'static,
        end: fn(&H) -> T,
    ) -> io::Result<()>
    where
        H::Letter: Send + 'static,
    {
        let (begun, begins) = channel();
        let running = Arc::clone(&self.running);
        let run = async move || {
            let mut driver = Driver::<P, H>::new(make(), wiring)?;
            // Who spawned it waits for it, or has ended.
            let _ = begun.send(());
            (&mut driver).await;
            Ok(end(driver.host()))
        };
        let thread = Builder::new().name(name).spawn(move || {
            let _running = running;
            P::block_on(run())?
        })?;
        if begins.recv().is_ok() {
            self.threads.push(thread);
            return Ok(());
        }
        joined(thread).and_then(|_| Err(io::Error::other("a worker ended before it began")))
    }

    /// Ends when all threads have that were spawned until now.
    pub(crate) fn ended(&mut self) -> Task<'static> {
        let running = Arc::downgrade(&mem::take(&mut self.running));
        Box::pin(poll_fn(move |cx| {
            let Some(running) = running.upgrade() else { return Poll::Ready(()) };
            *running.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(cx.waker().clone());
            Poll::Pending
        }))
    }

    /// Waits for all threads to end, and returns what became of them or what went wrong first.
    pub(crate) fn join(self) -> io::Result<Vec<T>> {
        let ends: Vec<_> = self.threads.into_iter().map(joined).collect();
        ends.into_iter().collect()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(waker) = self.0.get_mut().unwrap_or_else(PoisonError::into_inner).take() {
            waker.wake();
        }
    }
}

fn joined<T>(thread: JoinHandle<io::Result<T>>) -> io::Result<T> {
    thread.join().unwrap_or_else(|_| Err(io::Error::other("a worker panicked")))
}

/// A machine on a thread of its own, which has nothing to tell people.
pub(crate) struct Alone<L> {
    post: Post<L>,
    threads: Threads<()>,
}

impl<L: Send + 'static> Alone<L> {
    /// Drives the machine that `make` makes, with these ports and wires.
    pub(crate) fn start<P: Platform, H: Host<Letter = L> + 'static>(
        name: &str,
        ports: Vec<(Port, TcpListener)>,
        wires: Wires,
        make: impl FnOnce(Instant) -> H + Send + 'static,
    ) -> io::Result<Self> {
        let (clock, post, mut threads) = (Clock::start(), Post::new(1), Threads::default());
        let wiring = Wiring { ports, wires, ..Wiring::plain(clock, &post, ME) };
        threads.spawn::<P, _>(name.into(), wiring, move || make(clock.now()), |_| ())?;
        Ok(Self { post, threads })
    }

    pub(crate) fn tell(&self, letter: L) {
        self.post.send(ME, letter);
    }

    /// Waits until it has ended.
    pub(crate) fn join(self) -> io::Result<()> {
        self.threads.join().map(|_| ())
    }
}

const ME: Address = Address::Worker(WorkerId(0));

/// Runs all tasks to their ends. At the first of the signals it calls `drain`; the second one ends the
/// process at once. Without them, signals are left alone.
pub(crate) async fn together<P: Platform>(
    tasks: Vec<Task<'_>>,
    mut drain: Option<(P::Signals, impl FnMut())>,
) -> io::Result<()> {
    let mut asked = false;
    // To ask for signals can cost a system call, and most turns are of one task: each is polled only
    // if it was woken itself.
    let mut tasks: Vec<_> = tasks.into_iter().map(|task| (task, ChildWaker::new())).collect();
    let mut signal = ChildWaker::new();
    poll_fn(move |cx| {
        if let (Some(waker), Some((signals, drain))) = (signal.take(cx.waker()), &mut drain) {
            while signals.poll(&mut Context::from_waker(waker)).is_ready() {
                if asked {
                    log::hurried();
                    log::finish();
                    std::process::exit(1);
                }
                asked = true;
                drain();
            }
        }
        tasks.retain_mut(|(task, own)| {
            let poll = |waker| task.as_mut().poll(&mut Context::from_waker(waker));
            own.take(cx.waker()).map(poll) != Some(Poll::Ready(()))
        });
        if tasks.is_empty() { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
    .await
}

/// Waits for the first signal.
pub(crate) async fn signal<P: Platform>() -> io::Result<()> {
    let mut signals = P::signals()?;
    poll_fn(|cx| signals.poll(cx)).await;
    Ok(())
}

/// Randomness from the operating system.
pub(crate) fn random() -> io::Result<[u8; 32]> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

/// That from which all randomness of this process comes.
pub(crate) fn seed() -> io::Result<Seed> {
    random().map(Seed::new)
}

/// Allows this process as many descriptors as the system lets it have: every connection is one.
/// Returns how many that are, if there is a bound.
pub(crate) fn raise_descriptors() -> Option<u64> {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
        // Where it is refused, what there is must do.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
        getrlimit(Resource::Nofile).current
    }
    #[cfg(not(unix))]
    None
}

/// What this machine is called, or the container that the process runs in.
pub(crate) fn host_name() -> Option<String> {
    #[cfg(unix)]
    let name = rustix::system::uname().nodename().to_str().ok().map(str::to_owned);
    #[cfg(not(unix))]
    let name = std::env::var("COMPUTERNAME").ok();
    name.filter(|name| !name.is_empty())
}

/// How many ports the system has for connections from here to one address, if it tells.
pub(crate) fn own_ports() -> Option<u64> {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
    let (first, last) = range.trim().split_once(char::is_whitespace)?;
    let (first, last): (u64, u64) = (first.parse().ok()?, last.trim().parse().ok()?);
    Some(last.checked_sub(first)? + 1)
}
