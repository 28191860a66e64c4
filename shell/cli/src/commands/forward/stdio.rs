//! Forwards one connection over standard input and output.
//!
//! Files and terminals cannot be polled portably, so two threads copy between them and an in-process
//! stream with blocking I/O.

use pico_core::internal::forward;
use pico_core::routing::EndpointId;
use pico_io::config::Forward;
use pico_io::driver::in_process::{self, Stream};
use pico_io::driver::mail::Mailboxes;
use pico_io::embed::connection::{self, NO_ADDRESS};
use pico_io::log;
use pico_io::run::{Failure, watch_forwarder_token};
use pico_io::sys::platform::{Platform, READ_MAX};
use pico_io::sys::thread::spawn;
use std::io::{self, IsTerminal as _, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The state of the connection that decides whether anything still waits for it.
#[derive(Default)]
struct ConnectionState {
    is_suspended: AtomicBool,
    has_output_ended: AtomicBool,
}

/// Forwards the connection, and returns an error unless both directions end cleanly.
pub(super) fn run<P: Platform>(config: &Forward, endpoint: &EndpointId) -> Result<(), Failure> {
    let (end, stream) = in_process::pair(NO_ADDRESS);
    let output = Arc::new(stream);
    let input = Arc::clone(&output);
    spawn("pico-stdin", move || copy_from_stdin(&input))?;
    let progress = Arc::<ConnectionState>::default();
    let shared = Arc::clone(&progress);
    let writer = spawn("pico-stdout", move || {
        copy_to_stdout(&output).inspect(|()| shared.has_output_ended.store(true, Relaxed))
    })?;
    let mailboxes = Mailboxes::new(1);
    let _watcher = watch_forwarder_token(config, mailboxes.clone())?;
    #[cfg(unix)]
    let _client_watcher = stop_on_client_exit(Arc::clone(&progress), mailboxes.clone())?;
    let on_report = |report: &forward::Report| {
        let is_running =
            matches!(report, forward::Report::Opened(_) | forward::Report::Resumed(..));
        progress.is_suspended.store(!is_running, Relaxed);
    };
    #[cfg(unix)]
    let signal = stop_on_signal(mailboxes.clone())?;
    let result = P::block_on(async {
        let driver = connection::forwarder::<P>(config, endpoint, (&mailboxes, 0), Vec::new())?;
        io::Result::Ok(connection::run(driver, end, on_report).await)
    })??;
    #[cfg(unix)]
    if let Ok(signal) = signal.try_recv() {
        signal_hook::low_level::emulate_default_handler(signal)?;
    }
    // The data that precedes a reset often explains it, so wait for the output in any case.
    let is_written = writer.join().is_ok_and(|written| written.is_ok());
    let why = match result {
        Ok(()) if is_written => return Ok(()),
        Ok(()) | Err(forward::Failure::Canceled) => "standard input or output failed".into(),
        Err(forward::Failure::Stopped) => "the client exited during an outage".into(),
        Err(failure) => log::forward::describe_failure(&failure, &config.server_name()),
    };
    Err(io::Error::other(format!("{endpoint}: {}", log::escape(&why))).into())
}

/// Resets the connection before a signal ends the process, because the agent would otherwise wait
/// for the connection to be resumed. Returns a channel that receives the signal.
#[cfg(unix)]
#[expect(clippy::disallowed_methods, reason = "this thread runs no driver")]
fn stop_on_signal(
    mailboxes: Mailboxes<forward::Message>,
) -> io::Result<std::sync::mpsc::Receiver<i32>> {
    use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
    /// How long the reset may delay the exit.
    const EXIT_DELAY_MAX: std::time::Duration = std::time::Duration::from_millis(500);
    let fatal = [SIGHUP, SIGINT, SIGTERM]
        .into_iter()
        .filter(|signal| !pico_io::sys::platform::ignores_signal(*signal));
    let mut signals = signal_hook::iterator::Signals::new(fatal)?;
    let (sender, receiver) = std::sync::mpsc::channel();
    spawn("pico-signals", move || {
        let Some(signal) = signals.forever().next() else { return };
        _ = sender.send(signal);
        mailboxes.send_to_workers(forward::Message::Stop);
        std::thread::sleep(EXIT_DELAY_MAX);
        _ = signal_hook::low_level::emulate_default_handler(signal);
    })?;
    Ok(receiver)
}

/// Ends a suspended connection whose client has exited. The parent's exit alone does not show that,
/// because SSH's `ControlPersist` passes the pipes to a background process.
#[cfg(unix)]
fn stop_on_client_exit(
    progress: Arc<ConnectionState>,
    mailboxes: Mailboxes<forward::Message>,
) -> io::Result<pico_io::run::watch::Watcher> {
    use rustix::event::PollFlags;
    use std::os::unix::process::parent_id;
    const INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);
    /// Leaves time to deliver the client's last data if only one node has restarted.
    const CHECKS_BEFORE_STOP: u32 = 3;
    let parent = parent_id();
    let mut checks = 0;
    pico_io::run::watch::Watcher::spawn(INTERVAL, move || {
        let is_orphan = parent_id() != parent;
        let has_no_writer = is_hung_up(&io::stdin(), PollFlags::IN);
        let has_left = if progress.has_output_ended.load(Relaxed) {
            is_orphan && has_no_writer
        } else {
            is_hung_up(&io::stdout(), PollFlags::OUT) && (is_orphan || has_no_writer)
        };
        checks = if has_left && progress.is_suspended.load(Relaxed) { checks + 1 } else { 0 };
        if checks == CHECKS_BEFORE_STOP {
            mailboxes.send_to_workers(forward::Message::Stop);
        }
        INTERVAL
    })
}

/// Returns whether the other end of a pipe, socket or terminal has been closed.
#[cfg(unix)]
fn is_hung_up(file: &impl std::os::fd::AsFd, direction: rustix::event::PollFlags) -> bool {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    let mut polled = [PollFd::new(file, direction)];
    // A blocking `poll` would keep the output open after `close_stdout`.
    _ = poll(&mut polled, Some(&Timespec::default()));
    polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

fn copy_from_stdin(stream: &Stream) {
    match copy_and_flush(io::stdin().lock(), stream) {
        Ok(()) => {
            stream.finish();
            #[cfg(unix)]
            reset_when_abandoned(stream);
        }
        Err(FailedSide::Source) => stream.reset(),
        // The connection has failed, or `copy_to_stdout` has ended the input.
        Err(FailedSide::Sink) => {
            #[cfg(unix)]
            close_stdin();
        }
    }
}

/// Resets the connection once standard output has no reader. If the service stays silent, no write
/// would ever show that the client has gone.
#[cfg(unix)]
#[expect(clippy::disallowed_methods, reason = "this thread runs no driver")]
fn reset_when_abandoned(stream: &Stream) {
    /// Leaves the service time to end the connection cleanly.
    const INTERVAL: std::time::Duration = std::time::Duration::from_secs(5);
    loop {
        std::thread::sleep(INTERVAL);
        if is_hung_up(&io::stdout(), rustix::event::PollFlags::OUT) {
            return stream.reset();
        }
    }
}

fn copy_to_stdout(stream: &Stream) -> Result<(), FailedSide> {
    copy_and_flush(stream, io::stdout()).inspect_err(|_| stream.reset())?;
    // Do not wait for input from a person, or from a program that cannot see the end.
    if close_stdout().is_err() || io::stdin().is_terminal() {
        stream.finish();
    }
    Ok(())
}

/// The side of a copy that failed.
enum FailedSide {
    Source,
    Sink,
}

/// Like [`io::copy`], but flushes each write, which an interactive protocol needs.
fn copy_and_flush(mut source: impl Read, mut sink: impl Write) -> Result<(), FailedSide> {
    let mut buffer = vec![0; READ_MAX];
    loop {
        let count = match source.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(_) => return Err(FailedSide::Source),
        };
        sink.write_all(&buffer[..count])
            .and_then(|()| sink.flush())
            .map_err(|_| FailedSide::Sink)?;
    }
}

/// Makes the client's writes fail. A client that is blocked in a write would otherwise never read
/// the remaining output, for which the process waits.
#[cfg(unix)]
#[expect(clippy::disallowed_methods, reason = "this thread runs no driver")]
fn close_stdin() {
    /// Leaves time to print the cause. After a failed write, SSH exits and the process gets SIGHUP.
    const DELAY: std::time::Duration = std::time::Duration::from_millis(500);
    std::thread::sleep(DELAY);
    _ = socket2::SockRef::from(&io::stdin()).shutdown(std::net::Shutdown::Read);
    _ = std::fs::File::open("/dev/null").map(rustix::stdio::dup2_stdin);
}

/// Signals the end of the output to its reader, while the process continues.
#[cfg(unix)]
fn close_stdout() -> io::Result<()> {
    // A socket may be standard input too, so closing one descriptor would not send a FIN. The call
    // fails harmlessly for a pipe or file.
    _ = socket2::SockRef::from(&io::stdout()).shutdown(std::net::Shutdown::Write);
    Ok(rustix::stdio::dup2_stdout(std::fs::File::options().write(true).open("/dev/null")?)?)
}

#[cfg(not(unix))]
fn close_stdout() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
