//! Builds the list of problems.

use crate::basics::prelude::*;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem, Severity};

/// The problems found so far. Equal problems share an entry, so that a common one hides no other.
pub(super) struct List {
    problems: Vec<Problem>,
    names_max: usize,
}

impl List {
    pub(super) const fn new(names_max: usize) -> Self {
        Self { problems: Vec::new(), names_max }
    }

    pub(super) fn add(&mut self, problem: Problem, affected: AffectedResource) {
        self.add_all(problem, 1, [affected].into_iter());
    }

    /// Adds a problem that affects `total` things, of which `affected` yields the first.
    pub(super) fn add_all(
        &mut self,
        mut new: Problem,
        total: usize,
        affected: impl Iterator<Item = AffectedResource>,
    ) {
        let is_same = |old: &&mut Problem| {
            (&old.kind, &old.severity, &old.message) == (&new.kind, &new.severity, &new.message)
        };
        if let Some(old) = self.problems.iter_mut().find(is_same) {
            old.total += total;
            old.failed_requests = old.failed_requests.saturating_add(new.failed_requests);
            old.affected.extend(affected.take(self.names_max - old.affected.len()));
        } else if total > 0 {
            new.total = total;
            new.affected = affected.take(self.names_max).collect();
            self.problems.push(new);
        }
    }

    pub(super) fn finish(mut self) -> Vec<Problem> {
        self.problems.sort_by_key(|problem| problem.severity != Severity::Error);
        self.problems
    }
}

impl Problem {
    /// Creates a problem with the severity of its kind.
    pub(super) fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self {
            kind: kind.to_string().into(),
            severity: kind.row().severity,
            message: message.into(),
            ..Self::default()
        }
    }

    pub(super) fn error_if(self, is_error: bool) -> Self {
        Self { severity: if is_error { Severity::Error } else { Severity::Warning }, ..self }
    }

    pub(super) fn with_reason(self, code: &'static str) -> Self {
        Self { reason: Some(code.into()), ..self }
    }

    pub(super) fn with_hint(self, hint: impl Into<Option<&'static str>>) -> Self {
        Self { hint: hint.into().map(Into::into), ..self }
    }

    pub(super) fn with_time(self, time_ms: impl Into<Option<u64>>) -> Self {
        Self { time_ms: time_ms.into(), ..self }
    }
}

impl AffectedResource {
    pub(super) fn new(kind: &'static str, name: &str) -> Self {
        Self { kind: kind.into(), name: name.into(), ..Self::default() }
    }
}
