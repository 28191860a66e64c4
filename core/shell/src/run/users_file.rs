//! Reloads the agent's HTTP Basic authentication users files when they change.

use super::watch::Watcher;
use crate::config::users::UsersFile;
use crate::driver::mail::Post;
use pico_core::endpoints::Users;
use pico_core::internal::agent::Message;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Sends changes of the users files to the workers.
pub(super) fn watch(
    known: &BTreeMap<PathBuf, Users>,
    post: Post<Message>,
) -> io::Result<Option<Watcher>> {
    let watched = known.iter().map(|(file, users)| UsersFile::loaded(file.clone(), users.clone()));
    let mut watched: Vec<_> = watched.collect();
    if watched.is_empty() {
        return Ok(None);
    }
    let poll = move || {
        for file in &mut watched {
            if let Some(old) = file.reload_if_changed() {
                post.send_to_workers(Message::Users(old, file.users().clone()));
            }
        }
        POLL_INTERVAL
    };
    Watcher::spawn(Duration::ZERO, poll).map(Some)
}

/// The polling interval of the users files.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
