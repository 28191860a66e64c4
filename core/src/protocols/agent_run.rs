//! Identifies one run of a protected `pico http`, so that a newer run on its machine can displace it
//! (`spec/precedence.md#displacement`).

use crate::basics::prelude::*;
use crate::protocols::head::Fields;

/// The machine, the start and the credentials of an agent. The runs of a machine sort by their start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct AgentRun {
    /// Identifies the machine.
    pub machine: u64,
    /// When the agent started, in Unix milliseconds. Only times of one machine are compared.
    pub started: u64,
    /// A digest of the link, passwords or accounts at the start.
    pub credentials: u32,
    /// A digest of the path of the users file, or else the same as `credentials`. Agents that share
    /// the file are replicas, even if it has changed between their starts.
    pub source: u32,
}

impl AgentRun {
    pub(crate) fn from_headers(fields: &Fields) -> Option<Self> {
        Self::parse(str::from_utf8(fields.get(HEADER)?).ok()?)
    }

    pub(crate) fn write_header(self, fields: &mut Fields) {
        fields.push(HEADER.as_bytes(), self.to_string().as_bytes());
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split('.').map(|digits| u64::from_str_radix(digits, 16).ok());
        let machine = numbers.next()??;
        let started = numbers.next()??;
        let credentials = numbers.next()??.try_into().ok()?;
        let source = numbers.next()??.try_into().ok()?;
        let run = Self { machine, started, credentials, source };
        // Two spellings would be two directory entries for one run.
        (run.to_string() == text).then_some(run)
    }

    /// Returns whether this run displaces an `older` run of the same machine.
    pub(crate) fn supersedes(self, older: Self) -> bool {
        self > older && self.credentials != older.credentials && self.source != older.source
    }

    /// Returns the upper bound of this machine's runs.
    pub(crate) const fn last_of_machine(self) -> Self {
        Self { started: u64::MAX, credentials: u32::MAX, source: u32::MAX, ..self }
    }
}

impl fmt::Display for AgentRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { machine, started, credentials, source } = self;
        write!(f, "{machine:016x}.{started:016x}.{credentials:08x}.{source:08x}")
    }
}

const HEADER: &str = "x-pico-run";
