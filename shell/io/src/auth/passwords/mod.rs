//! The threads that compute password hashes for the workers of a node or an agent.

mod apr1;
mod queue;

use crate::log;
use crate::sys::clock::Clock;
use crate::sys::thread::{lock, spawn};
use pico_core::endpoints::PasswordCheck;
use pico_core::internal::passwords::{PasswordHash, PasswordResult, Scheme};
use queue::Queue;
use std::sync::{Arc, Mutex};

/// A thread pool for password checks. Threads exist only while there is work.
///
/// Each tenant, and each rule without one, uses at most one thread, so the OS shares CPU time
/// equally between them, whatever their hashes cost.
pub(crate) struct Hasher {
    clock: Clock,
    reply: Box<dyn Fn(PasswordResult) + Send + Sync>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    queue: Queue,
    threads: usize,
}

impl Hasher {
    /// Creates a pool that passes each result to `reply`, which must send it to all workers.
    pub(crate) fn new(
        clock: Clock,
        reply: impl Fn(PasswordResult) + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self { clock, reply: Box::new(reply), state: Mutex::default() })
    }

    /// Queues a check. If no thread can be started, the check times out in its worker.
    pub(crate) fn submit(self: &Arc<Self>, check: PasswordCheck) {
        let mut state = lock(&self.state);
        let has_work = state.queue.push(self.clock.now(), check) || state.threads == 0;
        if has_work && state.threads < THREADS_MAX {
            let pool = Arc::clone(self);
            match spawn("pico-passwords", move || pool.run_worker()) {
                Ok(_) => state.threads += 1,
                Err(error) => log::password_thread_failed(&error),
            }
        }
    }

    fn run_worker(&self) {
        // Let the workers go first. Only Linux applies this to a single thread. Hashing works at
        // any priority, so a failure is ignored.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::nice(NICENESS);
        let mut state = lock(&self.state);
        while let Some(check) = state.queue.start_next(self.clock.now()) {
            drop(state);
            let result = check.result(verify(&check.password, &check.hash));
            // Finish first: a check that joined this one after the reply would get no answer.
            lock(&self.state).queue.finish(&check);
            (self.reply)(result);
            state = lock(&self.state);
        }
        state.threads -= 1;
    }
}

fn verify(password: &[u8], hash: &PasswordHash) -> bool {
    match hash.scheme {
        Scheme::Bcrypt => bcrypt::verify(password, &hash.text).unwrap_or(false),
        Scheme::Apr1 => apr1::verify(password, &hash.text),
    }
}

/// The maximum number of hashes that are computed at once. Further checks wait for their turn.
const THREADS_MAX: usize = 8;
/// Gives a hash a quarter of a busy worker's CPU, so that logins also succeed under full load.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 5;

#[cfg(test)]
mod tests {
    use super::*;

    /// The hashes were created with `openssl passwd -apr1` and libxcrypt.
    #[test]
    fn htpasswd_hashes_match_only_their_password() {
        let long = "a much longer password, of more than thirty-two bytes: bücher";
        let bcrypt = |id| format!("${id}$04$abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy");
        for (scheme, text, password) in [
            (Scheme::Apr1, "$apr1$H6uskkkW$LyEjAbLzPSldSIGrphZ///", "password"),
            (Scheme::Apr1, "$apr1$H6uskkkW$QvtvBNOhnOX.20wOAzmcU/", long),
            (Scheme::Apr1, "$apr1$H6uskkkW$qt4MiCE6FWTsQbmS3oMwY0", ""),
            (Scheme::Bcrypt, &bcrypt("2y"), "open sesame"),
            (Scheme::Bcrypt, &bcrypt("2a"), "open sesame"),
            (Scheme::Bcrypt, &bcrypt("2b"), "open sesame"),
        ] {
            let hash = PasswordHash { scheme, text: text.into() };
            assert!(verify(password.as_bytes(), &hash), "{text}");
            assert!(!verify(text.as_bytes(), &hash) && !verify(b"\xff", &hash), "{text}");
        }
    }
}
