//! Reloads the agent's HTTP Basic authentication users files when they change.

use super::watch::Watcher;
use crate::config::Agent;
use crate::config::users::UsersFile;
use crate::driver::mail::Mailboxes;
use crate::sys::file_watch::POLL_INTERVAL;
use pico_core::agent::Message;
use pico_core::endpoints::Users;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Sends changes of the users files to the workers.
pub(super) fn watch(agent: &Agent, mailboxes: Mailboxes<Message>) -> io::Result<Option<Watcher>> {
    if agent.users.is_empty() {
        return Ok(None);
    }
    let mut files = UsersFiles::new(agent);
    let poll = move || {
        files.poll(&mailboxes);
        POLL_INTERVAL
    };
    Watcher::spawn(Duration::ZERO, poll).map(Some)
}

/// The users files that an agent's listeners use.
pub(super) struct UsersFiles(BTreeMap<PathBuf, UsersFile>);

impl UsersFiles {
    /// Tracks the files of an agent at startup.
    pub(super) fn new(agent: &Agent) -> Self {
        let mut files = Self(BTreeMap::new());
        files.track_only(&agent.users);
        for (path, error) in &agent.broken_users {
            files.0.entry(path.clone()).and_modify(|file| file.mark_broken(error.clone(), None));
        }
        files
    }

    /// Replaces the set of files. A file that is already tracked keeps its list, because the
    /// workers identify the list that an update replaces by its address.
    pub(super) fn track_only(&mut self, known: &BTreeMap<PathBuf, Users>) {
        self.0.retain(|path, _| known.contains_key(path));
        for (path, users) in known {
            let loaded = || UsersFile::from_loaded(path.clone(), users.clone());
            self.0.entry(path.clone()).or_insert_with(loaded);
        }
    }

    /// Sends the changes of the files to the workers.
    pub(super) fn poll(&mut self, mailboxes: &Mailboxes<Message>) {
        for file in self.0.values_mut() {
            if let Some(old) = file.reload_if_changed() {
                mailboxes.send_to_workers(Message::Users(old, file.users().clone()));
            }
        }
    }

    /// Returns the current users of a file. A file that is not tracked admits nobody.
    pub(super) fn get(&self, path: &Path) -> Users {
        self.0.get(path).map(|file| file.users().clone()).unwrap_or_default()
    }
}
