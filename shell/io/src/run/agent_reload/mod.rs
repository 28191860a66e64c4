//! Applies changes of an agent's configuration file while the agent runs (`spec/agent.md`).

mod profiles;
mod table;

use super::exposed_ports::ExposedPorts;
use super::folders::Folders;
use super::token_file;
use super::users_file::UsersFiles;
use super::watch::Watcher;
use super::watched_file::WatchedFile;
use crate::config::{AGENT_KEYS, Agent, PrivateLinks, Refusal, SavedLogin, Setting, Warning};
use crate::driver::mail::Mailboxes;
use crate::log;
use crate::sys::file_watch::POLL_INTERVAL;
use crate::transport::stream::TransportFactory;
use pico_core::agent::{BearerToken, ListenerOptions, Message};
use pico_core::endpoints::{Authentication, Users};
use pico_core::host::Address;
use pico_core::internal::passwords::is_same_list;
use profiles::Profiles;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use table::{Difference, Entry, ListenerTable};

/// How to reload an agent's configuration.
pub struct ReloadOptions {
    /// The configuration file.
    pub file: PathBuf,
    /// Whether changes of the file apply without SIGHUP.
    pub is_automatic: bool,
    /// The effective value of each key at startup.
    pub settings: Vec<Setting>,
    /// Loads the configuration as it was loaded at startup.
    pub load: Box<dyn Fn() -> LoadResult + Send + Sync>,
    /// Receives each new configuration and its changed listeners, before the workers do.
    pub notify: Box<ReloadCallback>,
}

type LoadResult = Result<(Agent, Vec<Setting>), Refusal>;
type ReloadCallback = dyn Fn(&Agent, &[(Change, &ListenerOptions)]) + Send + Sync;

/// What a reload does to a listener.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// The listener is new.
    Added,
    /// The listener is replaced.
    Changed,
    /// The listener is drained.
    Removed,
}

/// The state of a running agent that follows its configuration file.
struct Reloader {
    reload: ReloadOptions,
    mailboxes: Mailboxes<Message>,
    table: ListenerTable,
    profiles: Profiles,
    folders: Folders,
    links: PrivateLinks,
    exposed_ports: Arc<ExposedPorts>,
    users: UsersFiles,
    token: TokenSource,
}

/// The agent's token, or the file from which it is read.
struct TokenSource {
    token: Option<String>,
    file: Option<PathBuf>,
    login: Option<SavedLogin>,
    _watcher: Option<Watcher>,
}

/// Watches the configuration file, the token file and the users files of an agent whose `workers`
/// workers use clones of `transports`.
pub(super) fn watch(
    reload: ReloadOptions,
    agent: &Agent,
    exposed_ports: Arc<ExposedPorts>,
    folders: Folders,
    (mailboxes, transports, workers): (Mailboxes<Message>, TransportFactory, u16),
) -> io::Result<Watcher> {
    let mut file = WatchedFile::new(reload.file.clone());
    let mut profiles = Profiles::new(transports, &agent.profiles);
    let mut reloader = Reloader {
        table: ListenerTable::new(listener_entries(agent, &mut profiles), workers),
        users: UsersFiles::new(agent),
        token: TokenSource::watch(agent, &mailboxes)?,
        reload,
        mailboxes,
        profiles,
        folders,
        links: agent.links.clone(),
        exposed_ports,
    };
    Watcher::spawn_with_reload_flag(Duration::ZERO, move |is_requested| {
        reloader.users.poll(&reloader.mailboxes);
        reloader.exposed_ports.remove_expired();
        let is_due = is_requested || reloader.reload.is_automatic;
        if is_due && let Some(loaded) = file.poll(&reloader.reload.load) {
            let was_invalid = file.is_invalid();
            file.report(reloader.apply(loaded));
            if file.is_invalid() != was_invalid {
                reloader.mailboxes.send_to_workers(Message::ConfigRejected(!was_invalid));
            }
        }
        POLL_INTERVAL
    })
}

impl Reloader {
    /// Applies a configuration. Applies nothing if it is invalid.
    fn apply(&mut self, loaded: LoadResult) -> Result<(), String> {
        let (mut agent, settings) = loaded.map_err(|Refusal(why)| why)?;
        agent.keep_links(&self.links);
        let mut fixed = keys_requiring_restart(&self.reload.settings, &settings);
        self.folders.reload(&mut agent, &self.mailboxes).map_err(|why| why.to_string())?;
        let entries = listener_entries(&agent, &mut self.profiles);
        // A token for another server must not be sent to this one.
        if fixed.contains(&"connect.url") || agent.options.token.is_none() {
            if self.token.differs(&agent) {
                let has_file = self.token.file.is_some() || agent.token_file.is_some();
                fixed.push(if has_file { TOKEN_FILE_KEY } else { TOKEN_KEY });
            }
            agent.set_token(self.token.token.clone());
            agent.token_file.clone_from(&self.token.file);
            agent.saved_login.clone_from(&self.token.login);
        } else if self.token.differs(&agent) {
            self.token =
                TokenSource::watch(&agent, &self.mailboxes).map_err(|why| why.to_string())?;
            if let Some(token) = self.token.token.clone() {
                self.mailboxes.send_to_workers(Message::Token(BearerToken(token)));
            }
        }
        self.links.clone_from(&agent.links);
        self.users.track_only(&agent.users);
        let differences = self.table.reconcile(entries);
        let changes: Vec<_> =
            differences.iter().map(|(_, difference)| change(difference)).collect();
        self.exposed_ports.update(&agent);
        (self.reload.notify)(&agent, &changes);
        let count = |kind| changes.iter().filter(|(change, _)| *change == kind).count();
        log::config_reloaded([Change::Added, Change::Changed, Change::Removed].map(count));
        agent.warnings().iter().for_each(Warning::log);
        if !fixed.is_empty() {
            log::restart_required("agent", &fixed.join(", "));
        }
        for ((worker, id), difference) in differences {
            let message = match difference {
                Difference::Added(entry) => Message::add_listener(id, self.with_users(entry)),
                Difference::Changed(entry) => Message::replace_listener(id, self.with_users(entry)),
                Difference::Removed(_) => Ok(Message::RemoveListener(id)),
            };
            self.mailboxes
                .send(Address::Worker(worker), message.expect("loading checks the listeners"));
        }
        Ok(())
    }

    /// Returns a listener's options with the current users of its users file.
    fn with_users(&self, Entry { mut options, users_file }: Entry) -> ListenerOptions {
        if let Some((rule, file)) = options.rule.as_mut().zip(users_file) {
            rule.authentication = Authentication::Basic(self.users.get(&file));
        }
        options
    }
}

impl TokenSource {
    fn watch(agent: &Agent, mailboxes: &Mailboxes<Message>) -> io::Result<Self> {
        let token = agent.token().map(String::from);
        let file = agent.token_file.clone();
        let login = agent.saved_login.clone();
        Ok(Self { token, file, login, _watcher: token_file::watch(agent, mailboxes.clone())? })
    }

    /// Returns whether `agent` has another source. A token file's watcher follows its contents.
    fn differs(&self, agent: &Agent) -> bool {
        agent.token_file != self.file
            || self.file.is_none() && agent.token() != self.token.as_deref()
    }
}

/// Returns the listeners of a configuration in comparable form.
fn listener_entries(agent: &Agent, profiles: &mut Profiles) -> Vec<Entry> {
    let entry = |mut options: ListenerOptions| {
        profiles.remap_transports(&mut options, &agent.profiles);
        let mut users_file = None;
        if let Some(Authentication::Basic(users)) =
            options.rule.as_mut().map(|rule| &mut rule.authentication)
            && let Some((file, _)) =
                agent.users.iter().find(|(_, loaded)| is_same_list(loaded, users))
        {
            *users = Users::default();
            users_file = Some(file.clone());
        }
        Entry { options, users_file }
    };
    agent.options.listeners.iter().cloned().map(entry).collect()
}

const fn change(difference: &Difference) -> (Change, &ListenerOptions) {
    match difference {
        Difference::Added(entry) => (Change::Added, &entry.options),
        Difference::Changed(entry) => (Change::Changed, &entry.options),
        Difference::Removed(entry) => (Change::Removed, &entry.options),
    }
}

/// Returns the keys that cannot change at run time, and whose values differ from those at startup.
fn keys_requiring_restart<'a>(startup: &[Setting], new: &'a [Setting]) -> Vec<&'a str> {
    let is_fixed = |setting: &&Setting| {
        let key = setting.key.as_str();
        let is_default =
            key.strip_prefix("service.").is_some_and(|name| AGENT_KEYS.is_listener_key(name));
        !(is_default || key.starts_with("listeners[") || key == TOKEN_KEY || key == TOKEN_FILE_KEY)
    };
    let before: BTreeMap<_, _> =
        startup.iter().map(|setting| (&setting.key, &setting.value)).collect();
    let changed = new
        .iter()
        .filter(is_fixed)
        .filter(|setting| before.get(&setting.key) != Some(&&setting.value));
    changed.map(|setting| setting.key.as_str()).collect()
}

const TOKEN_KEY: &str = "connect.token";
const TOKEN_FILE_KEY: &str = "connect.token-file";
