//! The account under which a service runs.

use super::RUN_AS_ARG;
use super::invocation::Invocation;
use super::step::program_output;
use pico_io::config::{Refusal, SYSTEM_DIRECTORY};
use std::env;
use std::path::Path;
use std::process::Command;

/// An account of the operating system.
#[derive(Clone)]
pub(super) struct Account {
    pub(super) name: String,
    pub(super) id: u32,
    home: Option<String>,
    /// The IDs of the groups, starting with the primary one. Empty for the current account.
    groups: Vec<u32>,
}

impl Account {
    /// Returns the account of this process.
    pub(super) fn current() -> Self {
        let id = user_id();
        let name = ["USER", "USERNAME"].iter().find_map(|name| env::var(name).ok());
        let name =
            name.or_else(|| program_output(&["id", "-un"]).ok()).unwrap_or_else(|| id.to_string());
        Self { name, id, home: env::var("HOME").ok(), groups: Vec::new() }
    }

    /// Chooses the account of a system service: the one that has the command's keys or its login.
    pub(super) fn choose(named: Option<&str>, command: &Invocation) -> Result<Self, Refusal> {
        let unknown = |name: &str| {
            let name = pico_io::log::escape(name);
            Refusal(format!(
                "cannot find the user {name}; pass an existing one with --{RUN_AS_ARG}"
            ))
        };
        let config = command.config.as_deref();
        if named.is_none()
            && config.is_some_and(|file| file.starts_with(SYSTEM_DIRECTORY))
            && let Some(packaged) = Self::find("pico")
        {
            return Ok(packaged);
        }
        let name = match (named, config.filter(|_| command.is_server()).and_then(owner)) {
            (Some(name), _) => Some(name.to_owned()),
            (None, Some(owner)) => (owner != user_id()).then(|| owner.to_string()),
            (None, None) => sudo_user(),
        };
        match name {
            Some(name) => Self::find(&name).ok_or_else(|| unknown(&name)),
            None if is_root() => Ok(Self { name: "root".into(), ..Self::current() }),
            None => Ok(Self::current()),
        }
    }

    /// Returns the variables from which Pico derives the profiles' location and endpoint names.
    pub(super) fn environment_variables(&self) -> impl Iterator<Item = (String, String)> {
        let home = self.home.clone().map(|home| ("HOME".into(), home));
        [("USER".into(), self.name.clone())].into_iter().chain(home)
    }

    /// Returns the groups to try with [`Self::command`]. The standard library cannot give a child
    /// several groups.
    pub(super) fn candidate_groups(&self) -> Vec<Option<u32>> {
        if !is_root() || self.id == 0 {
            return vec![None];
        }
        self.groups.iter().copied().map(Some).collect()
    }

    /// Creates a command that runs under this account, unless `group` is `None`.
    pub(super) fn command(&self, program: &Path, group: Option<u32>) -> Command {
        #[cfg_attr(not(unix), expect(unused_mut, reason = "only Unix switches accounts"))]
        let mut command = Command::new(program);
        #[cfg(unix)]
        if let Some(group) = group {
            use std::os::unix::process::CommandExt as _;
            command.uid(self.id).gid(group);
        }
        #[cfg(not(unix))]
        let _ = (self.id, group);
        command
    }

    /// Looks up a name or an ID. The system's programs also know the accounts of a directory
    /// service, which a static binary cannot query.
    pub(super) fn find(user: &str) -> Option<Self> {
        let [program, query] =
            if cfg!(target_os = "macos") { ["id", "-P"] } else { ["getent", "passwd"] };
        let line = program_output(&[program, query, "--", user]).ok()?;
        let fields: Vec<_> = line.split(':').collect();
        let [name, _, id, group, .., home, _] = fields[..] else { return None };
        let mut groups = vec![group.parse().ok()?];
        let listed = program_output(&["id", "-G", "--", name]).unwrap_or_default();
        groups.extend(listed.split(' ').filter(|name| *name != group).flat_map(str::parse::<u32>));
        Some(Self { name: name.into(), id: id.parse().ok()?, home: Some(home.into()), groups })
    }
}

/// Returns whether this process runs as root.
pub(in crate::commands) fn is_root() -> bool {
    user_id() == 0
}

/// Returns the user who has run this process with sudo or doas.
pub(super) fn sudo_user() -> Option<String> {
    let name = ["SUDO_USER", "DOAS_USER"].iter().find_map(|name| env::var(name).ok());
    name.filter(|name| is_root() && !["", "root"].contains(&name.as_str()))
}

pub(super) fn user_id() -> u32 {
    #[cfg(unix)]
    return rustix::process::geteuid().as_raw();
    #[cfg(not(unix))]
    u32::MAX
}

fn owner(file: &Path) -> Option<u32> {
    let metadata = file.metadata().ok()?;
    #[cfg(unix)]
    return Some(std::os::unix::fs::MetadataExt::uid(&metadata));
    #[cfg(not(unix))]
    {
        let _ = metadata;
        None
    }
}
