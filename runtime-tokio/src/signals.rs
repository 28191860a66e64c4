//! SIGTERM, SIGINT and SIGHUP; and what a console and Windows itself say instead.

pub use system::Signals;

#[cfg(unix)]
mod system {
    use pico_shell::platform;
    use std::io;
    use std::task::{Context, Poll};
    use tokio::signal::unix::{Signal, SignalKind, signal};

    /// SIGTERM and SIGINT, and SIGHUP, if it is not ignored and is the first of all: a terminal
    /// that closes sends several, and systemd may send one behind SIGTERM.
    #[derive(Debug)]
    pub struct Signals {
        stop: [Signal; 2],
        hangup: Option<Signal>,
    }

    impl Signals {
        /// Takes them over.
        pub(crate) fn new() -> io::Result<Self> {
            let stop = [signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?];
            let hangup = (!platform::ignores_hangup()).then(|| signal(SignalKind::hangup()));
            Ok(Self { stop, hangup: hangup.transpose()? })
        }
    }

    impl platform::Signals for Signals {
        fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
            let mut all = self.stop.iter_mut().chain(&mut self.hangup);
            if !all.any(|signal| signal.poll_recv(cx).is_ready()) {
                return Poll::Pending;
            }
            self.hangup = None;
            Poll::Ready(())
        }
    }
}

#[cfg(windows)]
mod system {
    use pico_shell::platform;
    use std::io;
    use std::task::{Context, Poll};
    use tokio::signal::windows::{
        CtrlBreak, CtrlC, CtrlClose, CtrlShutdown, ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown,
    };

    /// Ctrl-C and Ctrl-Break, a console window that is closed, and a system that shuts down.
    /// After the last two Windows ends the process by itself, some seconds later.
    #[derive(Debug)]
    pub struct Signals {
        interrupt: CtrlC,
        terminate: CtrlBreak,
        close: CtrlClose,
        shutdown: CtrlShutdown,
    }

    impl Signals {
        /// Takes them over.
        pub(crate) fn new() -> io::Result<Self> {
            let (interrupt, terminate) = (ctrl_c()?, ctrl_break()?);
            Ok(Self { interrupt, terminate, close: ctrl_close()?, shutdown: ctrl_shutdown()? })
        }
    }

    impl platform::Signals for Signals {
        fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
            // Each is asked until one has come, so that all of them wake whoever waits.
            let came = self.interrupt.poll_recv(cx).is_ready()
                || self.terminate.poll_recv(cx).is_ready()
                || self.close.poll_recv(cx).is_ready()
                || self.shutdown.poll_recv(cx).is_ready();
            if came { Poll::Ready(()) } else { Poll::Pending }
        }
    }
}
