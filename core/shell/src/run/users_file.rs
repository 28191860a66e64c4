//! Reloads the agent's HTTP Basic authentication users files when they change.

use super::watch::Watcher;
use crate::config::endpoints::read_users_file;
use crate::driver::mail::Post;
use crate::log;
use crate::sys::reload::{Change, Reloaded};
use pico_core::endpoints::Users;
use pico_core::internal::agent::Message;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Sends changes of the users files to the workers. Pipes are not watched, because they can be read
/// only once.
pub(super) fn watch(
    known: &BTreeMap<PathBuf, Users>,
    post: Post<Message>,
) -> io::Result<Option<Watcher>> {
    let files = known.iter().filter(|(file, _)| file.is_file());
    let watched = files.map(|(file, users)| {
        let again = file.clone();
        let make = move || read_users_file(&again).map_err(|why| vec![why]);
        let reloaded = Reloaded::with_value(users.clone(), vec![file.clone()], make);
        // Check now, in case the file changed after the configuration was loaded.
        let _ = reloaded.reload_if_changed();
        (file.clone(), users.clone(), reloaded)
    });
    let mut watched: Vec<_> = watched.collect();
    if watched.is_empty() {
        return Ok(None);
    }
    let poll = move || {
        for (file, users, reloaded) in &mut watched {
            let (change, found) = (reloaded.reload_if_changed(), reloaded.get());
            if let Some(Change::Invalid(why)) = &change {
                log::users_unusable(why);
            }
            if found != *users || change == Some(Change::Applied) {
                log::users_changed(file);
            }
            if found != *users {
                let old = std::mem::replace(users, found.clone());
                post.send_to_workers(Message::Users(old, found));
            }
        }
        POLL_INTERVAL
    };
    Watcher::spawn(POLL_INTERVAL, poll).map(Some)
}

/// The polling interval of the users files.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
