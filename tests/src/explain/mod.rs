//! Explains an invariant violation or a single request by showing its causal history instead of the
//! whole trace.
//!
//! There are three kinds of explanation:
//!
//! - For a request or a TCP connection, the explanation follows its *path*: the sockets and tunnels
//!   that carried it from the client to the services. It lists the events on that path while it
//!   was in flight, the processes that started or died there, and the relevant faults.
//! - For a gossip invariant, it lists the nodes that started or died, and the messages received by
//!   the node whose view is wrong.
//! - For any other violation, it starts at the state machine that violated the invariant and
//!   follows its inputs backward, cause by cause.

mod causes;
mod cluster;
mod connection;
pub mod describe;
mod hops;
mod overview;
mod request_path;
mod timeline;

pub(crate) use hops::call;

use crate::check::Violation;
use crate::run::Run;
use connection::TcpConnection;
use core::time::Duration;
use pico_core::Instant;
use request_path::RequestPath;
use serde_json::{Value, json};
use std::fmt::Write as _;

/// The causal history of a violation or a request.
#[derive(Clone, Debug)]
pub struct Explanation {
    /// A heading that names the violation or the request.
    pub title: String,
    /// A paragraph on where the request went and what ended it, if a finished request is explained.
    pub overview: Option<String>,
    /// The request's planned behavior and its outcome. Empty if the explanation is not about a
    /// request.
    pub request: Vec<String>,
    /// Descriptions of the relevant faults.
    pub faults: Vec<String>,
    /// The events in chronological order.
    pub lines: Vec<Line>,
    /// The number of events omitted to keep the explanation short.
    pub left_out: usize,
}

/// One event in an explanation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Line {
    /// The time at which the event started.
    pub at: Instant,
    /// The time at which the event ended.
    pub until: Instant,
    /// The host or worker that performed or observed the event.
    pub who: String,
    /// A description of the event.
    pub what: String,
    /// The index of the line that caused this event.
    pub because: Option<usize>,
}

/// The reason why there is nothing to explain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unexplained {
    /// No invariant was violated and no request was selected.
    #[error("no violation was found; use --request to trace one request")]
    Held,
    /// The selected request was never sent.
    #[error("no request {0} was sent during the run")]
    NoRequest(u64),
}

impl Explanation {
    /// Explains the given request, or else the invariant violation in `run`. The run must have a
    /// recorded trace.
    ///
    /// # Errors
    /// Fails if the request was never sent, or if there is neither a request nor a violation.
    pub fn of(run: &Run, request: Option<u64>) -> Result<Self, Unexplained> {
        Self::about(run, run.violation(), request)
    }

    fn about(
        run: &Run,
        violation: Option<&Violation>,
        request: Option<u64>,
    ) -> Result<Self, Unexplained> {
        let id = request.or_else(|| violation.and_then(|violation| concerned(run, violation)));
        if let Some((id, connection)) = id.and_then(|id| Some((id, TcpConnection::find(run, id)?)))
        {
            let title = match violation.filter(|_| request.is_none()) {
                Some(violation) => violation.headline(),
                None => format!("what happened to connection {id}"),
            };
            let path = connection.path();
            let (lines, left_out) = timeline::path_events(run, &path);
            let overview = Some(connection.overview());
            let request = connection.details();
            return Ok(Self {
                title,
                overview,
                request,
                faults: path.faults(run),
                lines,
                left_out,
            });
        }
        // A request that an invariant checker reports as missing may never have been sent because
        // an earlier request was stuck. Explain the latest earlier request in that case.
        let before = id.map(|id| request.unwrap_or(0)..=id).into_iter().flatten();
        let path = before.rev().find_map(|id| Some((id, RequestPath::of(run, id)?)));
        if let (Some(id), None) = (request, &path) {
            return Err(Unexplained::NoRequest(id));
        }
        let missed = id.filter(|id| path.as_ref().is_some_and(|(made, _)| made != id));
        match (path, violation) {
            (Some((id, path)), _) => {
                // The title needs only the violation's headline, because the explanation's section
                // on the request gives the details.
                let title = match (violation.filter(|_| request.is_none()), missed) {
                    (Some(violation), None) => violation.headline(),
                    (Some(violation), Some(missed)) => format!(
                        "{}\nrequest {missed} was never sent; the last request before it was {id}",
                        violation.headline()
                    ),
                    (None, _) => format!("what happened to request {id}"),
                };
                let (lines, left_out) = timeline::path_events(run, &path);
                let request = request_path::request(run, id, &path);
                let overview = overview::of(run, id);
                Ok(Self { title, overview, request, faults: path.faults(run), lines, left_out })
            }
            (None, Some(violation)) if cluster::concerns(violation) => {
                let (faults, lines, left_out) = cluster::of(run, violation);
                let (title, request) = (violation.to_string(), Vec::new());
                Ok(Self { title, overview: None, request, faults, lines, left_out })
            }
            (None, Some(violation)) => {
                let (path, lines, left_out) = causes::of(run, violation);
                let request = Vec::new();
                let title = violation.to_string();
                Ok(Self {
                    title,
                    overview: None,
                    request,
                    faults: path.faults(run),
                    lines,
                    left_out,
                })
            }
            (None, None) => Err(Unexplained::Held),
        }
    }

    /// Formats the explanation as text.
    pub fn text(&self) -> String {
        let mut text = format!("{}\n", self.title);
        let mut put = |what: &str| text.write_str(what).expect("writing to a String cannot fail");
        if let Some(overview) = &self.overview {
            put(&format!("\n{}\n", wrap(overview)));
        }
        if !self.request.is_empty() {
            put("\nrequest\n");
            self.request.iter().for_each(|line| put(&format!("  {line}\n")));
        }
        put("\nrelevant faults\n");
        if self.faults.is_empty() {
            put("  none\n");
        }
        self.faults.iter().for_each(|line| put(&format!("  {line}\n")));
        put("\nevents (in simulated seconds; [n] is the line that caused the event)\n");
        // Report gaps between events as idle periods only if no event is missing. That holds only
        // when a request is explained and no lines were omitted.
        let all = !self.request.is_empty() && self.left_out == 0;
        let mut before = self.lines.first().map_or(Instant::ZERO, |line| line.at);
        for (at, line) in self.lines.iter().enumerate() {
            let idle = line.at.since(before);
            if all && idle >= IDLE {
                put(&format!("      no activity for {:.1} s\n", idle.as_secs_f64()));
            }
            before = before.max(line.until);
            let because = line.because.map(|at| format!("  [{}]", at + 1)).unwrap_or_default();
            let secs = line.at.since(Instant::ZERO).as_secs_f64();
            let Line { who, what, .. } = line;
            put(&format!("{:4}  {secs:11.6}  {who:12}  {what}{because}\n", at + 1));
        }
        if self.left_out > 0 {
            put(&format!("      {} similar lines omitted\n", self.left_out));
        }
        text.truncate(text.trim_end().len());
        text
    }

    /// Formats the explanation as a JSON object.
    pub fn json(&self) -> Value {
        let lines = self.lines.iter().map(|line| {
            json!({
                "at_s": line.at.since(Instant::ZERO).as_secs_f64(),
                "who": line.who,
                "what": line.what,
                "because": line.because.map(|at| at + 1),
            })
        });
        json!({
            "title": self.title,
            "overview": self.overview,
            "request": self.request,
            "faults": self.faults,
            "lines": lines.collect::<Vec<_>>(),
            "left_out": self.left_out,
        })
    }
}

/// Breaks a paragraph into lines.
fn wrap(paragraph: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in paragraph.split(' ') {
        match lines.last_mut().filter(|line| line.len() + word.len() < WIDTH) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(word.into()),
        }
    }
    lines.join("\n")
}

/// Returns the ID of the request that a violation concerns, if any.
fn concerned(run: &Run, violation: &Violation) -> Option<u64> {
    violation.request.or_else(|| {
        // If a client received unsolicited bytes, blame the request whose response preceded them.
        let machine = violation.machine?;
        let instance = run.instances.owner_of(machine)?;
        let strays = match instance.member.role {
            crate::case::Role::Client => run.world.host::<crate::actors::Client>(machine).strays(),
            crate::case::Role::Node
            | crate::case::Role::Agent
            | crate::case::Role::Service
            | crate::case::Role::Balancer
            | crate::case::Role::Operator
            | crate::case::Role::Ca => &[],
        };
        strays.iter().find(|stray| stray.at == violation.at).and_then(|stray| stray.behind)
    })
}

/// The most characters in a line of the first paragraph.
const WIDTH: usize = 100;
/// The shortest idle period that an explanation mentions.
const IDLE: Duration = Duration::from_secs(5);
/// The maximum number of events in an explanation.
const LINES_MAX: usize = 60;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case::Case;
    use crate::kernel::Trace;

    #[test]
    fn violation_for_an_unsent_request_is_explained_by_the_previous_request() {
        let run = Run::play(Case::default(), Trace::recorded());
        let last = run.case.load.ids(true).last().unwrap();
        let violation = Violation {
            invariant: crate::check::checkers()[5].invariant,
            at: run.world.now(),
            machine: None,
            request: Some(last + 1),
            detail: "finished 0 times".into(),
            dump: Box::default(),
        };
        let explanation = Explanation::about(&run, Some(&violation), None).unwrap();
        assert!(
            explanation.title.ends_with(&format!("the last request before it was {last}"))
                && !explanation.lines.is_empty(),
            "{}",
            explanation.text()
        );
    }
}
