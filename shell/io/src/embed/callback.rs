//! Runs each call of a token callback on a thread of its own, where it can block or panic without
//! affecting requests.

use super::watch::Watch;
use crate::sys::thread::spawn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Poll, Wake, Waker};

/// A function that obtains a new token. It runs on the client's thread, so only its future may
/// block or panic.
pub type TokenCallback = Box<dyn Fn() -> TokenFuture + Send + Sync>;

/// The token that a [`TokenCallback`] obtains, or the description of its failure.
pub type TokenFuture = Pin<Box<dyn Future<Output = Result<String, String>> + Send>>;

/// A token callback and its threads.
pub(super) struct Callback {
    function: TokenCallback,
    /// Each running thread holds a clone.
    threads: Arc<()>,
}

/// A message to the thread of a call.
#[derive(PartialEq, Eq)]
enum Signal {
    Poll,
    Cancel,
}

/// Wakes the thread of a call. Parking would lose wakeups, because blocking code parks too.
struct ThreadWaker(Sender<Signal>);

/// Cancels a call when dropped.
struct CancelGuard(Sender<Signal>);

impl Callback {
    pub(super) fn new(function: TokenCallback) -> Self {
        Self { function, threads: Arc::default() }
    }

    /// Returns a future that calls the callback. Dropping the future cancels the call, as soon as
    /// the call is not blocking.
    pub(super) fn call(&self) -> TokenFuture {
        let running = Arc::strong_count(&self.threads) - 1;
        let token = (self.function)();
        let thread = Arc::clone(&self.threads);
        Box::pin(async move {
            if running >= THREADS_MAX {
                return Err(format!("{running} earlier calls are still blocking; add a timeout"));
            }
            let (sender, signals) = channel();
            let outcome = Arc::<Watch<_>>::default();
            let _guard = CancelGuard(sender.clone());
            let shared = Arc::clone(&outcome);
            spawn("pico-token", move || {
                let result = block_on(token, &Arc::new(ThreadWaker(sender)).into(), &signals);
                drop(thread);
                shared.update(|outcome| *outcome = result);
            })
            .map_err(|why| format!("cannot start its thread: {why}"))?;
            outcome.wait(Option::take).await
        })
    }
}

/// Polls `token` until it is ready. Returns `None` if the call is canceled.
fn block_on(
    mut token: TokenFuture,
    waker: &Waker,
    signals: &Receiver<Signal>,
) -> Option<Result<String, String>> {
    let mut poll = || token.as_mut().poll(&mut Context::from_waker(waker));
    loop {
        match catch_unwind(AssertUnwindSafe(&mut poll)) {
            Ok(Poll::Ready(result)) => return Some(result),
            Err(_) => return Some(Err("it panicked".into())),
            Ok(Poll::Pending) => {}
        }
        let mut received = signals.iter().take(1).chain(signals.try_iter());
        if received.any(|signal| signal == Signal::Cancel) {
            return None;
        }
    }
}

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        _ = self.0.send(Signal::Poll);
    }
}

impl Drop for CancelGuard {
    fn drop(&mut self) {
        _ = self.0.send(Signal::Cancel);
    }
}

/// The maximum number of threads. A call that blocks beyond its timeout keeps its thread.
const THREADS_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::OnceLock;

    #[test]
    fn calls_that_never_return_hold_a_bounded_number_of_threads() {
        static RELEASED: OnceLock<String> = OnceLock::new();
        let callback = Callback::new(Box::new(|| Box::pin(async { Ok(RELEASED.wait().clone()) })));
        let call = || callback.call().as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!((0..THREADS_MAX).all(|_| call().is_pending()));
        assert!(matches!(call(), Poll::Ready(Err(_))));
        RELEASED.set(String::new()).unwrap();
    }
}
