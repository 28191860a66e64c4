//! Starts the servers for the folders that an agent's listeners serve.

use crate::config::Agent;
use crate::driver::in_process;
use crate::driver::mail::Post;
use crate::folder;
use pico_core::internal::agent::{ListenerOptions, Message};
use std::collections::BTreeMap;
use std::io;

/// Starts a server for each folder of an agent that is not running yet.
pub(super) fn start(agent: &mut Agent) -> io::Result<()> {
    for (index, folder) in agent.folders.clone() {
        folder::spawn(folder.path, agent.serve_in_process(index, &folder.name))?;
    }
    Ok(())
}

/// The index of each folder's in-process service in a running agent, by the folder's name. A server
/// runs until the agent stops, because a draining listener may still use it.
pub(super) struct Folders(BTreeMap<String, u16>);

impl Folders {
    /// Records the servers that [`start`] has started for `agent`.
    pub(super) fn new(agent: &Agent) -> Self {
        let services = agent.options().listeners.into_iter().filter_map(|it| it.in_process);
        Self(services.map(|service| (service.name, service.index)).collect())
    }

    /// Starts a server for each folder of a reloaded configuration that has none.
    pub(super) fn start_missing(&mut self, agent: &Agent, post: &Post<Message>) -> io::Result<()> {
        for folder in agent.folders.values() {
            if !self.0.contains_key(&folder.name) {
                let (dialer, acceptor) = in_process::service();
                folder::spawn(folder.path.clone(), acceptor)?;
                let index = post.add_service(dialer);
                let index = index.ok_or_else(|| io::Error::other("too many folders"))?;
                self.0.insert(folder.name.clone(), index);
            }
        }
        Ok(())
    }

    /// Connects a listener to the server of its folder, if it has a folder.
    pub(super) fn attach(&self, listener: &mut ListenerOptions) {
        if let Some(service) = &mut listener.in_process
            && let Some(index) = self.0.get(&service.name)
        {
            service.index = *index;
        }
    }
}
