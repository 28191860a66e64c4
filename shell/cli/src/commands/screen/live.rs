//! The live terminal screen. A dedicated thread draws it, so that a suspended terminal never blocks
//! a worker.

use super::panel::{StatusPanel, Viewport};
use super::{DisplayedListener, is_foreground, keys};
use console::{Term, measure_text_width, truncate_str};
use pico_core::Reason;
use pico_core::log_event::ListenerAccess;
use pico_core::log_event::LogEvent;
use pico_io::log::escape;
use pico_io::sys::clock::Clock;
use pico_io::sys::thread::spawn;
use std::io::{self, Write as _};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A handle for sending updates to the drawing thread.
#[derive(Clone)]
pub(crate) struct LiveScreen {
    events: SyncSender<Event>,
    counters: Arc<Counters>,
}

/// What has happened since the last frame, apart from the queued events.
#[derive(Default)]
struct Counters {
    requests: AtomicU64,
    failed_requests: AtomicU64,
    dropped_lines: AtomicU64,
}

/// A message to the drawing thread.
pub(super) enum Event {
    /// An event from the agent.
    Log(Box<LogEvent>),
    /// Who can reach a listener.
    Access(DisplayedListener, ListenerAccess),
    /// The lines that describe a listener's private link.
    PrivateLink(DisplayedListener, Vec<String>),
    /// The agent was paused (`true`) or resumed (`false`).
    Paused(bool),
    /// A line to keep in the status block, below the listeners.
    Footer(String),
    /// The lines that list the routes of all listeners.
    Routes(Vec<String>),
    /// The listeners of a reloaded configuration.
    Listeners(Vec<DisplayedListener>),
    /// A log line to print above the status block.
    Line(String),
    /// The process is exiting. The thread replies after drawing everything.
    Exit(SyncSender<()>),
}

impl LiveScreen {
    /// Starts the drawing thread.
    pub(super) fn start(panel: StatusPanel) -> io::Result<Self> {
        let (events, inbox) = sync_channel(QUEUED_EVENTS_MAX);
        let counters = Arc::<Counters>::default();
        let painter = ScreenRenderer {
            term: Term::stdout(),
            panel,
            clock: Clock::start(),
            last_frame: Vec::new(),
            counters: Arc::clone(&counters),
        };
        spawn("pico-screen", move || painter.run(&inbox))?;
        // Only the first screen in a process receives log lines.
        let live = Self { events, counters };
        let _ = SCREEN.set(live.clone());
        Ok(live)
    }

    /// Prints a timestamped line above the status block.
    pub(super) fn print_line(&self, line: &str) {
        self.send(Event::Line(format!("  {}   {}", Clock::time_of_day(), escape(line))));
    }

    /// Shows an event. Requests that do not fit into the next frame are only counted, so that they
    /// cannot fill the queue.
    pub(super) fn show_event(&self, event: LogEvent) {
        if let LogEvent::Request(request) = &event {
            let counters = &self.counters;
            // A prompt for credentials is the normal start of a login.
            let has_failed = request.reason.is_some_and(|why| why != Reason::Unauthenticated);
            counters.failed_requests.fetch_add(has_failed.into(), Ordering::Relaxed);
            if counters.requests.fetch_add(1, Ordering::Relaxed) >= LINES_PER_FRAME_MAX as u64 {
                counters.dropped_lines.fetch_add(1, Ordering::Relaxed);
                return;
            }
        }
        self.send(Event::Log(Box::new(event)));
    }

    /// Queues a message for the drawing thread. If the queue is full, the message is dropped and
    /// counted, and the screen shows the count.
    pub(super) fn send(&self, event: Event) {
        if self.events.try_send(event).is_err() {
            self.counters.dropped_lines.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// This process's live screen, if any.
static SCREEN: OnceLock<LiveScreen> = OnceLock::new();

/// Prints log lines above the status block. Returns `false` if there is no live screen.
pub(crate) fn print_above_panel(text: &str) -> bool {
    let Some(screen) = SCREEN.get() else { return false };
    text.lines().for_each(|line| screen.send(Event::Line(line.to_owned())));
    true
}

/// Restores the terminal and waits, with a timeout, until everything is drawn.
pub(crate) fn finish() {
    let Some(screen) = SCREEN.get() else { return };
    keys::restore();
    let (done, answer) = sync_channel(1);
    let clock = Clock::start();
    let end = clock.now() + EXIT_TIMEOUT;
    // Retry, because the queue may be full if the terminal is slow.
    while screen.events.try_send(Event::Exit(done.clone())).is_err() && clock.now() < end {
        let _ = answer.recv_timeout(FRAME_INTERVAL);
    }
    let _ = answer.recv_timeout(end.since(clock.now()));
}

struct ScreenRenderer {
    term: Term,
    panel: StatusPanel,
    clock: Clock,
    /// The status block as last drawn, which the next frame erases.
    last_frame: Vec<String>,
    counters: Arc<Counters>,
}

/// What all lines of one frame share.
struct Frame {
    viewport: Viewport,
    time_of_day: String,
}

impl Frame {
    fn with_time(&self, line: &str) -> String {
        format!("  {}   {line}", self.time_of_day)
    }
}

impl ScreenRenderer {
    fn run(mut self, inbox: &Receiver<Event>) {
        let mut lines = Vec::new();
        self.draw(&lines);
        loop {
            let timeout = if self.panel.has_countdown() { SECOND } else { IDLE_REDRAW_INTERVAL };
            let first = match inbox.recv_timeout(timeout) {
                Ok(event) => Some(event),
                // Redraw on timeout: the window may have been resized, or a countdown may have
                // advanced.
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            // Let the events of one frame collect. While this thread waits on the queue instead,
            // every request must wake it, which costs the worker a system call.
            if !matches!(first, Some(Event::Exit(_))) {
                #[expect(clippy::disallowed_methods, reason = "this limits the frame rate")]
                std::thread::sleep(FRAME_INTERVAL);
            }
            let frame = Frame { viewport: self.viewport(), time_of_day: Clock::time_of_day() };
            let mut events = first.into_iter().chain(inbox.try_iter().take(QUEUED_EVENTS_MAX));
            let done = events.find_map(|event| self.handle_event(event, &frame, &mut lines));
            let requests = self.counters.requests.swap(0, Ordering::Relaxed);
            let failures = self.counters.failed_requests.swap(0, Ordering::Relaxed);
            self.panel.count_requests(requests, failures);
            let dropped = self.counters.dropped_lines.swap(0, Ordering::Relaxed);
            if dropped > 0 {
                lines.push(format!("  … and {dropped} more lines"));
            }
            self.draw(&lines);
            lines.clear();
            if let Some(done) = done {
                let _ = done.try_send(());
                return;
            }
        }
    }

    /// Applies an event. Returns the channel for the reply if the process is exiting.
    fn handle_event(
        &mut self,
        event: Event,
        frame: &Frame,
        lines: &mut Vec<String>,
    ) -> Option<SyncSender<()>> {
        let viewport = frame.viewport;
        match event {
            Event::Log(log_event) => {
                if let Some(line) = self.panel.on_log_event(self.clock.now(), &log_event, viewport)
                {
                    let mut line = frame.with_time(&line);
                    // The panel has fitted a request's line, apart from the ID, which must stay whole.
                    if !matches!(*log_event, LogEvent::Request(_)) {
                        line = truncate_str(&line, viewport.width, "…").into_owned();
                    }
                    self.queue_line(line, lines);
                }
            }
            Event::Access(listed, access) => {
                for line in self.panel.set_access(&listed, access) {
                    self.queue_line(frame.with_time(&line), lines);
                }
            }
            Event::PrivateLink(listed, link) => {
                for line in self.panel.set_private_link(&listed, link, viewport) {
                    self.queue_line(frame.with_time(&line), lines);
                }
            }
            Event::Paused(paused) => self.panel.paused = paused,
            Event::Footer(line) => self.panel.footer = Some(line),
            Event::Routes(lines) => self.panel.routes = lines,
            Event::Listeners(listed) => self.panel.set_listeners(listed),
            // Never truncate log lines: the screen has the only copy.
            Event::Line(line) => self.queue_line(line, lines),
            Event::Exit(done) => return Some(done),
        }
        None
    }

    /// Adds a scrolling line to this frame, or drops it if the frame already has too many to read.
    fn queue_line(&self, line: String, lines: &mut Vec<String>) {
        if lines.len() < LINES_PER_FRAME_MAX {
            lines.push(line);
        } else {
            self.counters.dropped_lines.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Erases the previous status block, prints `lines`, and draws the new block below them.
    fn draw(&mut self, lines: &[String]) {
        let viewport = self.viewport();
        let mut block = self.panel.render(self.clock.now(), viewport);
        // Separate the status block from the output above it with a blank line, if there is space.
        if block.len() + 2 < viewport.height {
            block.insert(0, String::new());
        }
        if lines.is_empty() && block == self.last_frame {
            return;
        }
        // A line wraps onto several rows if the window has become narrower since the last frame.
        let rows = |line: &String| measure_text_width(line).div_ceil(viewport.width.max(1)).max(1);
        let foreground = is_foreground();
        if !foreground {
            // This process is in the background, so do not erase the previously drawn status block:
            // another program may have written below it.
            self.last_frame.clear();
        }
        let above: usize = self.last_frame.iter().map(rows).sum();
        let mut text = if above > 0 { format!("\u{1b}[{above}A\r\u{1b}[J") } else { String::new() };
        let block = if foreground { block } else { Vec::new() };
        for line in lines.iter().chain(&block) {
            text.push_str(line);
            text.push('\n');
        }
        // Ignore write errors: the agent keeps serving if the terminal is closed.
        let _ = (&self.term).write_all(text.as_bytes()).and_then(|()| self.term.flush());
        self.last_frame = block;
    }

    fn viewport(&self) -> Viewport {
        let (height, width) = self.term.size();
        let height = usize::from(height);
        let width = usize::from(width);
        Viewport { width, height, has_color: console::colors_enabled() }
    }
}

/// Capacity of the drawing thread's queue.
const QUEUED_EVENTS_MAX: usize = 4096;
/// Maximum number of scrolling lines per frame.
const LINES_PER_FRAME_MAX: usize = 50;
/// How long events are batched before a frame is drawn.
const FRAME_INTERVAL: Duration = Duration::from_millis(50);
const SECOND: Duration = Duration::from_secs(1);
/// Redraw interval when there are no events and no countdown.
const IDLE_REDRAW_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum time to wait for the last frame when the process exits.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
