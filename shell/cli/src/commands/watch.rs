//! Reloads the file of `pico agent start`: with `--watch`, or in a service on SIGHUP.

use super::screen::Screen;
use clap::{Arg, ArgMatches};
use pico_io::config::{AGENT_KEYS, Agent, Refusal};
use pico_io::run::agent_reload::ReloadOptions;
use std::path::PathBuf;
use std::sync::Arc;

/// The command line of an agent that watches its configuration file.
pub(super) struct ConfigWatch {
    matches: ArgMatches,
    file: PathBuf,
    reloads_on_change: bool,
}

impl ConfigWatch {
    /// Defines the flag.
    pub(super) fn flag() -> Arg {
        super::flag(WATCH_ARG, "Apply changes to the file's listeners without a restart")
    }

    /// Returns `None` unless the command line has the flag, or a service could have it.
    pub(super) fn from_matches(matches: &ArgMatches) -> Result<Option<Self>, Refusal> {
        let Ok(Some(&is_automatic)) = matches.try_get_one::<bool>(WATCH_ARG) else {
            return Ok(None);
        };
        let file = AGENT_KEYS.sources(matches).path().map(PathBuf::from);
        let file = file.filter(|file| file.is_file());
        if is_automatic && file.is_none() {
            return Err(Refusal("--watch: --config must name a regular file, not a pipe".into()));
        }
        let file = file.filter(|_| is_automatic || super::daemon::status_file().is_some());
        Ok(file.map(|file| Self {
            matches: matches.clone(),
            file,
            reloads_on_change: is_automatic,
        }))
    }

    /// Describes how to reload the configuration, and keeps the screen current.
    pub(super) fn into_reload(
        self,
        screen: Arc<Screen>,
        on_reload: impl Fn(&Agent) + Send + Sync + 'static,
    ) -> Result<ReloadOptions, Refusal> {
        let Self { matches, file, reloads_on_change: is_automatic } = self;
        let sources = AGENT_KEYS.sources(&matches).tolerate_broken_lists();
        let (agent, settings) = Agent::load(sources, true)?;
        let profile = agent.login.map(|login| login.name);
        let load = move || {
            let mut sources = AGENT_KEYS.sources(&matches);
            // A later `pico login` must not give a running agent another user's token.
            if let Some(name) = &profile {
                sources.pin_profile(name);
            }
            Agent::load(sources, true)
        };
        Ok(ReloadOptions {
            file,
            is_automatic,
            settings,
            load: Box::new(load),
            notify: Box::new(move |agent, changes| {
                on_reload(agent);
                screen.show_reloaded(&agent.options.listeners, changes);
            }),
        })
    }
}

const WATCH_ARG: &str = "watch";
