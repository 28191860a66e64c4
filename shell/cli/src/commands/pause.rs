//! Pauses and resumes an agent. A paused agent rejects requests.

use crate::commands::screen::Screen;
use pico_core::agent::Message;
use pico_io::driver::mail::Mailboxes;
use pico_io::log;
use pico_io::sys::thread::lock;
use std::io;
use std::sync::{Arc, Mutex};

/// The agent's paused state, and the workers and screen to notify when it changes.
pub(super) struct PauseControl {
    paused: Mutex<bool>,
    mailboxes: Mailboxes<Message>,
    screen: Arc<Screen>,
}

impl PauseControl {
    /// On Unix, starts a thread that pauses the agent on SIGUSR1 and resumes it on SIGUSR2. Call
    /// this before the runtime installs its signal handlers.
    #[cfg_attr(
        not(unix),
        expect(clippy::unnecessary_wraps, reason = "only signal registration can fail")
    )]
    pub(super) fn listen_for_signals(
        mailboxes: Mailboxes<Message>,
        screen: Arc<Screen>,
    ) -> io::Result<Arc<Self>> {
        let pause = Arc::new(Self { paused: Mutex::new(false), mailboxes, screen });
        #[cfg(unix)]
        {
            use signal_hook::consts::{SIGUSR1, SIGUSR2};
            let mut signals = signal_hook::iterator::Signals::new([SIGUSR1, SIGUSR2])?;
            let pause = Arc::clone(&pause);
            let handle = move || {
                signals.forever().for_each(|signal| pause.update_paused(|_| signal == SIGUSR1));
            };
            pico_io::sys::thread::spawn("pico-pause", handle)?;
        }
        Ok(pause)
    }

    /// Toggles the paused state whenever the user presses `p` on the status screen.
    pub(super) fn listen_for_keys(self: Arc<Self>) {
        let screen = Arc::clone(&self.screen);
        screen.on_key_press(move |key| {
            if key.eq_ignore_ascii_case(&'p') {
                self.update_paused(|paused| !paused);
            }
        });
    }

    fn update_paused(&self, next: impl FnOnce(bool) -> bool) {
        let mut paused = lock(&self.paused);
        let next = next(*paused);
        if std::mem::replace(&mut *paused, next) != next {
            self.mailboxes.send_to_workers(Message::Pause(*paused));
            self.screen.show_paused(*paused);
            log::pause_changed(*paused);
            log::flush();
        }
    }
}
