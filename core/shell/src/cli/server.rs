//! `pico server`: runs a node.

use crate::config::Server;
use crate::driver::connection::fault;
use crate::driver::process;
use crate::log;
use crate::run::Failure;
use crate::run::server::{Plan, watch_for_exit};
use crate::sys::platform::Platform;
use pico_core::host::Fault;
use std::io;

pub(super) fn run<P: Platform>(mut server: Server) -> Result<(), Failure> {
    log::start(server.logs);
    if let Some(descriptors) = process::raise_descriptors() {
        server.fit(descriptors);
    }
    let (notes, end) = watch_for_exit(log::events(), server.join_timeout);
    let workers = server.workers;
    let plan = Plan::bind(server, notes)?.with_events(|event| log::node_event(&event));
    plan.log_ports()?;
    plan.run::<P>(true).map_err(|error| {
        if fault(&error) != Fault::Exhausted {
            return error;
        }
        let hint = "raise ulimit -n or lower --workers";
        io::Error::other(format!("{workers} workers cannot start: {error}; {hint}"))
    })?;
    end.get().map_or(Ok(()), |why| Err(io::Error::other(why.clone()).into()))
}
