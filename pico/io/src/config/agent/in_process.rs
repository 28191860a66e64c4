//! Listeners whose service runs in the agent's own process.

use super::{Agent, parse_listener};
use crate::config::Refusal;
use crate::driver::in_process::{self, Dialer};
use pico_core::agent::Listener;
use pico_core::internal::agent::InProcess;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The in-process services of an agent.
#[derive(Clone, Default, Debug)]
pub(crate) struct InProcessServices {
    /// The service of each in-process listener, by index in `settings.listeners`.
    pub(super) by_listener: BTreeMap<usize, InProcess>,
    pub(crate) dialers: Vec<Arc<Dialer>>,
}

impl Agent {
    /// Builds a listener with a placeholder service, for `serve_in_process`.
    #[doc(hidden)]
    pub fn in_process_listener(endpoint: &str) -> Result<Listener, Refusal> {
        Ok(parse_listener(endpoint, "localhost:80")?.0)
    }

    /// Makes the listener at `index` connect to the returned acceptor instead of to its service.
    /// `name` is the name of the service in events.
    pub(crate) fn serve_in_process(&mut self, index: usize, name: &str) -> in_process::Listener {
        let (dialer, acceptor) = in_process::service_pair();
        let InProcessServices { by_listener: of_listener, dialers } = &mut self.in_process;
        let number = dialers.len().try_into().expect("an agent has few in-process services");
        of_listener.insert(index, InProcess { index: number, name: name.to_owned() });
        dialers.push(Arc::new(dialer));
        acceptor
    }
}
