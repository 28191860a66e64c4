//! Listeners whose service runs in the agent's own process.

use super::{Agent, parse_listener};
use crate::config::Refusal;
use crate::driver::in_process;
use pico_core::agent::ListenerOptions;
use pico_core::internal::agent::InProcess;
use std::sync::Arc;

impl Agent {
    /// Builds a listener with a placeholder service, for `serve_in_process`.
    pub fn in_process_listener(endpoint: &str) -> Result<ListenerOptions, Refusal> {
        Ok(parse_listener(endpoint, "localhost:80")?.0)
    }

    /// Makes the listener at `index` connect to the returned acceptor instead of to its service.
    /// `name` is the name of the service in events.
    pub(crate) fn serve_in_process(&mut self, index: usize, name: &str) -> in_process::Listener {
        let (dialer, acceptor) = in_process::service_pair();
        let number = self.services.len().try_into().expect("an agent has few in-process services");
        self.options.listeners[index].in_process =
            Some(InProcess { index: number, name: name.to_owned() });
        self.services.push(Arc::new(dialer));
        acceptor
    }
}
