//! An agent whose owner lets no requests through for a while.

use crate::log;
use crate::mail::Post;
use crate::screen::Screen;
use pico_core::agent::Letter;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

/// Whether requests are refused, and who is told when that changes.
pub(super) struct Pause {
    paused: Mutex<bool>,
    post: Post<Letter>,
    screen: Arc<Screen>,
}

impl Pause {
    /// Heeds SIGUSR1 and SIGUSR2, where there are such signals. Call it before a runtime takes over the
    /// signals.
    #[cfg_attr(
        not(unix),
        expect(clippy::unnecessary_wraps, reason = "only signal registration can fail")
    )]
    pub(super) fn heed(post: Post<Letter>, screen: Arc<Screen>) -> io::Result<Arc<Self>> {
        let pause = Arc::new(Self { paused: Mutex::new(false), post, screen });
        #[cfg(unix)]
        {
            use signal_hook::consts::{SIGUSR1, SIGUSR2};
            let mut signals = signal_hook::iterator::Signals::new([SIGUSR1, SIGUSR2])?;
            let pause = Arc::clone(&pause);
            let heed = move || {
                signals.forever().for_each(|signal| pause.change(|_| signal == SIGUSR1));
            };
            std::thread::Builder::new().name("pico-pause".into()).spawn(heed)?;
        }
        Ok(pause)
    }

    /// Heeds the key `p` on the screen.
    pub(super) fn heed_keys(self: Arc<Self>) {
        let screen = Arc::clone(&self.screen);
        screen.heed_keys(move |key| {
            if key.eq_ignore_ascii_case(&'p') {
                self.change(|paused| !paused);
            }
        });
    }

    fn change(&self, next: impl FnOnce(bool) -> bool) {
        let mut paused = self.paused.lock().unwrap_or_else(PoisonError::into_inner);
        let next = next(*paused);
        if std::mem::replace(&mut *paused, next) != next {
            self.post.send_to_workers(Letter::Pause(*paused));
            self.screen.paused(*paused);
            log::paused(*paused);
            log::flush();
        }
    }
}
