//! Starts the servers for the folders that an agent's listeners and routes serve.

use crate::config::Agent;
use crate::driver::in_process::Service;
use crate::driver::mail::Mailboxes;
use crate::folder::{Server, Site};
use pico_core::agent::Message;
use std::io;
use std::sync::Arc;

/// The folder servers of a running agent, each with the index of its in-process service. A server
/// runs until the agent stops, because a draining listener may still use it.
#[derive(Default)]
pub(super) struct Folders(Vec<(Site, u16)>);

impl Folders {
    /// Starts a server for each folder of an agent that is not running yet.
    pub(super) fn start(agent: &mut Agent) -> io::Result<Self> {
        let mut folders = Self::default();
        let mut services = agent.services.clone();
        folders.attach(agent, |server| {
            services.push(server);
            u16::try_from(services.len() - 1).ok()
        })?;
        agent.services = services;
        Ok(folders)
    }

    /// Connects each folder of a reloaded configuration to its server, and starts those that are
    /// missing.
    pub(super) fn reload(
        &mut self,
        agent: &mut Agent,
        mailboxes: &Mailboxes<Message>,
    ) -> io::Result<()> {
        self.attach(agent, |server| mailboxes.add_service(server))
    }

    fn attach(
        &mut self,
        agent: &mut Agent,
        mut add_service: impl FnMut(Arc<dyn Service>) -> Option<u16>,
    ) -> io::Result<()> {
        agent.attach_folders(|site| {
            if let Some((_, index)) = self.0.iter().find(|(running, _)| running == site) {
                return Ok(*index);
            }
            let server = Arc::new(Server::new(site.clone()));
            let index = add_service(server).ok_or_else(|| io::Error::other("too many folders"))?;
            self.0.push((site.clone(), index));
            Ok(index)
        })
    }
}
