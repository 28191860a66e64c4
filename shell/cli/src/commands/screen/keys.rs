//! Keyboard input for the live screen.

#[cfg(unix)]
pub(super) use unix::{restore, spawn_listener};

#[cfg(unix)]
mod unix {
    use crate::commands::screen::is_foreground;
    use pico_io::sys::thread::{lock, spawn};
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    use rustix::io::{Errno, read};
    use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
    use signal_hook::consts::SIGQUIT;
    use signal_hook::iterator::Signals;
    use signal_hook::low_level::emulate_default_handler;
    use std::io::{IsTerminal as _, stdin};
    use std::panic;
    use std::sync::Mutex;

    /// Tracks whether the terminal modes must be restored on exit.
    enum TerminalModes {
        /// The modes have not been changed.
        Untouched,
        /// Line buffering and echo are disabled. Holds the original modes.
        Changed(Termios),
        /// The modes were restored for exit and must not be changed again.
        Restored,
    }

    static MODES: Mutex<TerminalModes> = Mutex::new(TerminalModes::Untouched);

    /// Calls `pressed` for each key press, on a dedicated thread, until the terminal is closed.
    pub(in crate::commands::screen) fn spawn_listener(pressed: impl Fn(char) + Send + 'static) {
        if stdin().is_terminal() {
            restore_on_abnormal_exit();
            // If the thread cannot be spawned, the agent runs without keyboard input.
            let _ = spawn("pico-keys", move || listen(&pressed));
        }
    }

    /// Installs handlers that restore the terminal on an abnormal exit: a panic or `SIGQUIT`
    /// (`Ctrl-\`).
    fn restore_on_abnormal_exit() {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            restore();
            before(info);
        }));
        let Ok(mut signals) = Signals::new([SIGQUIT]) else { return };
        let handle_quit = move || {
            for signal in signals.forever() {
                restore();
                // Terminate the process as the signal's default action would.
                let _ = emulate_default_handler(signal);
            }
        };
        let _ = spawn("pico-quit", handle_quit);
    }

    fn listen(pressed: &impl Fn(char)) {
        let stdin = stdin();
        loop {
            // Reading from the terminal in the background would stop the process with `SIGTTIN`.
            let foreground = is_foreground();
            if foreground {
                disable_line_mode();
            }
            let mut wanted = [PollFd::new(&stdin, PollFlags::IN)];
            let wanted = if foreground { &mut wanted[..] } else { &mut [] };
            match poll(wanted, Some(&POLL_INTERVAL)) {
                Ok(1..) if is_foreground() => {}
                Ok(_) | Err(Errno::INTR) => continue,
                Err(_) => return,
            }
            let mut key = [0];
            match read(&stdin, &mut key) {
                Ok(1) => pressed(char::from(key[0])),
                Err(Errno::INTR | Errno::AGAIN) => {}
                Ok(_) | Err(_) => return,
            }
        }
    }

    /// Disables line buffering and echo. Keys such as Ctrl-C still send signals. This is called
    /// repeatedly, because another foreground program may have reset the modes.
    fn disable_line_mode() {
        let mut modes = lock(&MODES);
        let stdin = stdin();
        let lines = LocalModes::ICANON | LocalModes::ECHO;
        if let Ok(mut now) = tcgetattr(&stdin)
            && now.local_modes.intersects(lines)
            && !matches!(*modes, TerminalModes::Restored)
        {
            if matches!(*modes, TerminalModes::Untouched) {
                *modes = TerminalModes::Changed(now.clone());
            }
            now.local_modes.remove(lines);
            let _ = tcsetattr(&stdin, OptionalActions::Now, &now);
        }
    }

    /// Restores the original terminal modes.
    pub(in crate::commands::screen) fn restore() {
        let before = std::mem::replace(&mut *lock(&MODES), TerminalModes::Restored);
        if let TerminalModes::Changed(before) = before
            && is_foreground()
        {
            let _ = tcsetattr(stdin(), OptionalActions::Now, &before);
        }
    }

    /// How often to check whether the process has moved to the foreground or background.
    const POLL_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 500_000_000 };
}

/// Calls `pressed` for each key press, on a dedicated thread.
#[cfg(not(unix))]
pub(super) fn spawn_listener(pressed: impl Fn(char) + Send + 'static) {
    let listen = move || {
        while let Ok(key) = console::Term::stdout().read_key() {
            if let console::Key::Char(key) = key {
                pressed(key);
            }
        }
    };
    // If the thread cannot be spawned, the agent runs without keyboard input.
    let _ = pico_io::sys::thread::spawn("pico-keys", listen);
}

/// Does nothing: terminal modes are changed only on Unix.
#[cfg(not(unix))]
pub(super) const fn restore() {}
