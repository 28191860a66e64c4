//! Token revocations: an index for checking tokens, and the file that preserves revocations across
//! restarts.

use super::keys::Claims;
use super::policy::{Refusal, date};
use pico_core::auth::{Grant, Revocation, Revoked, RevokedName};
use pico_core::routing::EndpointId;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;

/// The latest revocation time of each token, subject and endpoint, in Unix seconds.
#[derive(Default)]
pub(crate) struct Revocations(BTreeMap<(Revoked, RevokedName), u32>);

impl Revocations {
    pub(super) fn new(all: &BTreeSet<Revocation>) -> Self {
        let mut found = BTreeMap::new();
        for one in all {
            let at = found.entry((one.of, one.name.clone())).or_insert(one.at);
            *at = one.at.max(*at);
        }
        Self(found)
    }

    /// Checks a verified token against the revocations. Fails if the token or its subject is
    /// revoked. Otherwise, adds to `grant` the endpoints that were revoked since the token was
    /// issued.
    pub(super) fn apply(&self, claims: &Claims, grant: Grant) -> Result<Grant, Refusal> {
        if self.0.is_empty() {
            return Ok(grant);
        }
        let issued = date(claims, "iat").unwrap_or(0);
        let named = |of, claim| {
            let name = claims.get(claim).and_then(Value::as_str)?;
            self.0.get(&(of, RevokedName::new(name)))
        };
        if named(Revoked::Token, "jti").is_some() {
            return Err(Refusal::Revoked(Revoked::Token));
        }
        if named(Revoked::Subject, "sub").is_some_and(|at| issued <= u64::from(*at)) {
            return Err(Refusal::Revoked(Revoked::Subject));
        }
        let newer = self
            .0
            .iter()
            .filter(|((of, _), at)| *of == Revoked::Endpoint && issued <= u64::from(**at));
        let revoked = newer.map(|((_, name), _)| name.clone()).collect();
        Ok(Grant { revoked, ..grant })
    }
}

/// The revocations file. It has one entry per line, in the format that nodes use in gossip.
#[derive(Clone, Debug)]
pub(crate) struct Saved(PathBuf);

impl Saved {
    /// Refers to the revocations file at a path. The file need not exist yet.
    pub(crate) const fn new(file: PathBuf) -> Self {
        Self(file)
    }

    /// Reads the saved revocations. A missing file counts as empty.
    pub(crate) fn read(&self) -> Result<BTreeSet<Revocation>, String> {
        let file = self.0.display();
        let text = match fs::read_to_string(&self.0) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
            Err(error) => return Err(format!("{file}: cannot be read: {error}")),
        };
        let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
        let read = lines.map(|(at, line)| {
            let entry = EndpointId::parse(line.trim().as_bytes()).ok();
            let wrong = || {
                format!(
                    "{file}: line {} is not a valid revocation entry; fix or remove the line",
                    at + 1
                )
            };
            entry.as_ref().and_then(Revocation::read).ok_or_else(wrong)
        });
        read.collect()
    }

    /// Replaces the file atomically, so a concurrent reader or a restart after a crash sees either
    /// the old or the new contents.
    pub(crate) fn write(&self, all: &BTreeSet<Revocation>) -> Result<(), String> {
        let mut text = String::new();
        for one in all {
            let _ = writeln!(text, "{}", one.entry());
        }
        let mut new = self.0.clone().into_os_string();
        new.push(".new");
        let written = File::create(&new).and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&new, &self.0)
        });
        written.map_err(|error| format!("{}: cannot be written: {error}", self.0.display()))
    }
}
