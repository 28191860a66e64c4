//! SIGHUP handling for a process that has files to reload.

use crate::sys::thread::spawn;
use signal_hook::consts::{SIGHUP, SIGTERM};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;
use signal_hook::low_level::raise;
use signal_hook::low_level::siginfo::Origin;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

/// Installs a handler that calls `reload` whenever a process sends SIGHUP. If the kernel sends
/// SIGHUP because the terminal was closed, the process shuts down as on SIGTERM.
///
/// Call this before the runtime installs its signal handlers.
pub(crate) fn install_handler(reload: impl Fn() + Send + 'static) -> io::Result<()> {
    // A process started with SIGHUP ignored, as under `nohup`, must outlive its terminal.
    let outlives_terminal = crate::sys::platform::ignores_hangup();
    let mut signals = SignalsInfo::<WithOrigin>::new([SIGHUP])?;
    INSTALLED.store(true, Ordering::Relaxed);
    let handle_signals = move || {
        for origin in signals.forever() {
            if is_sent_by_process(&origin) || outlives_terminal {
                reload();
            } else {
                // `raise` cannot fail for a valid signal number.
                let _ = raise(SIGTERM);
            }
        }
    };
    spawn("pico-hangup", handle_signals).map(|_| ())
}

/// Returns whether a process, rather than the kernel, sent the signal. On Linux, a sender PID of 0
/// still counts as a process, because that is how a sender outside the container appears.
fn is_sent_by_process(origin: &Origin) -> bool {
    origin.process.is_some_and(|process| cfg!(target_os = "linux") || process.pid != 0)
}

/// Returns whether the SIGHUP reload handler is installed.
pub(crate) fn is_installed() -> bool {
    INSTALLED.load(Ordering::Relaxed)
}

/// Whether the SIGHUP reload handler is installed. Global because signal handlers are process-wide.
static INSTALLED: AtomicBool = AtomicBool::new(false);
