//! A request for a graceful shutdown that does not arrive as a signal, as for a Windows service.

use crate::sys::thread::lock;
use std::sync::Mutex;
use std::task::Waker;

/// Starts the drain that the first shutdown signal would start. A second request has no effect.
pub fn send() {
    let (_, waker) = std::mem::replace(&mut *lock(&REQUEST), (true, None));
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// Returns whether the request was sent. If not, a later request wakes `waker`.
pub(super) fn is_sent(waker: &Waker) -> bool {
    let mut request = lock(&REQUEST);
    request.1 = Some(waker.clone());
    request.0
}

/// Whether the request was sent, and the task to wake. Global because it replaces a signal.
static REQUEST: Mutex<(bool, Option<Waker>)> = Mutex::new((false, None));
