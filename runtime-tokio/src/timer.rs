//! Timers.

use pico_shell::platform;
use std::future::Future as _;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;
use tokio::time::{Sleep, sleep_until};

/// A timer that is set again and again.
#[derive(Debug)]
pub struct Timer {
    #[cfg(target_os = "linux")]
    descriptor: Option<timerfd::TimerFd>,
    /// Where there is no such descriptor.
    sleep: Option<Pin<Box<Sleep>>>,
}

impl Timer {
    /// A timer that is not set.
    pub(crate) fn new() -> Self {
        Self {
            #[cfg(target_os = "linux")]
            descriptor: timerfd::TimerFd::new().ok(),
            sleep: None,
        }
    }
}

impl platform::Timer for Timer {
    fn set(&mut self, at: Instant) {
        #[cfg(target_os = "linux")]
        if self.descriptor.as_ref().is_some_and(|descriptor| descriptor.set(at.into()).is_ok()) {
            self.sleep = None;
            return;
        }
        match &mut self.sleep {
            Some(sleep) => sleep.as_mut().reset(at.into()),
            None => self.sleep = Some(Box::pin(sleep_until(at.into()))),
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(sleep) = &mut self.sleep {
            return sleep.as_mut().poll(cx);
        }
        #[cfg(target_os = "linux")]
        if let Some(descriptor) = &mut self.descriptor {
            return descriptor.poll(cx);
        }
        Poll::Pending
    }
}

/// A timer of Linux that is waited for like a socket.
///
/// While one of tokio's own is set, each wait of the thread has a time-out, for which the system
/// starts a timer and cancels it again: four times for a request that comes alone.
#[cfg(target_os = "linux")]
mod timerfd {
    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    use std::io;
    use std::pin::Pin;
    use std::task::{Context, Poll};
    use std::time::Duration;
    use tokio::io::{AsyncRead as _, ReadBuf};
    use tokio::net::unix::pipe::Receiver;
    use tokio::time::Instant;

    /// It is read like a pipe, which is how tokio takes a descriptor without `unsafe`.
    #[derive(Debug)]
    pub(super) struct TimerFd(Receiver);

    impl TimerFd {
        pub(super) fn new() -> io::Result<Self> {
            let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
            let descriptor = timerfd_create(TimerfdClockId::Monotonic, flags)?;
            Receiver::from_owned_fd_unchecked(descriptor).map(Self)
        }

        /// Sets it, and forgets whether it has gone off before.
        pub(super) fn set(&self, at: Instant) -> io::Result<()> {
            let span = at.saturating_duration_since(Instant::now()) + SLACK;
            let it_value = span.try_into().map_err(io::Error::other)?;
            let once = Itimerspec { it_interval: Timespec::default(), it_value };
            timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)?;
            Ok(())
        }

        pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
            // Eight bytes come. By a read that is short tokio knows that it need not try another.
            Pin::new(&mut self.0).poll_read(cx, &mut ReadBuf::new(&mut [0; 16])).map(|_| ())
        }
    }

    /// How late it goes off, so that all which is due within that shares one turn. A span of nothing
    /// would stop it.
    const SLACK: Duration = Duration::from_millis(1);
}
