//! Timers.

use pico_shell::platform;
use std::future::Future as _;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;
use tokio::time::{Sleep, sleep_until};

/// A resettable one-shot timer.
#[derive(Debug)]
pub struct Timer {
    #[cfg(target_os = "linux")]
    descriptor: Option<timerfd::TimerFd>,
    /// tokio's own timer, used as a fallback where a timerfd is not available.
    sleep: Option<Pin<Box<Sleep>>>,
}

impl Timer {
    /// Creates a timer without a deadline.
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

/// A Linux timerfd, which is polled for readiness like a socket.
///
/// It is cheaper than tokio's timer. While a tokio timer is set, every `epoll_wait` has a timeout,
/// for which the kernel starts and cancels a timer. On an otherwise idle worker, that would happen
/// four times per request.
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

    /// A timerfd wrapped as a pipe receiver, which lets tokio register the descriptor without
    /// `unsafe`.
    #[derive(Debug)]
    pub(super) struct TimerFd(Receiver);

    impl TimerFd {
        pub(super) fn new() -> io::Result<Self> {
            let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
            let descriptor = timerfd_create(TimerfdClockId::Monotonic, flags)?;
            Receiver::from_owned_fd_unchecked(descriptor).map(Self)
        }

        /// Sets the deadline and discards any earlier expiration.
        pub(super) fn set(&self, at: Instant) -> io::Result<()> {
            let span = at.saturating_duration_since(Instant::now()) + SLACK;
            let it_value = span.try_into().map_err(io::Error::other)?;
            let once = Itimerspec { it_interval: Timespec::default(), it_value };
            timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)?;
            Ok(())
        }

        pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
            // A timerfd read returns 8 bytes. The larger buffer makes this a short read, so tokio
            // clears the readiness without trying another read.
            Pin::new(&mut self.0).poll_read(cx, &mut ReadBuf::new(&mut [0; 16])).map(|_| ())
        }
    }

    /// A delay added to every deadline, so that deadlines close together are handled in one wakeup.
    /// It also keeps the duration above zero, because a zero duration would disarm the timerfd.
    const SLACK: Duration = Duration::from_millis(1);
}
