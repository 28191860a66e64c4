//! `pico server`: runs a node.

use crate::config::Server;
use crate::driver::connection::fault;
use crate::driver::{Notes, process};
use crate::log;
use crate::run::Failure;
use crate::run::server::Plan;
use crate::sys::platform::Platform;
use pico_core::host::Fault;
use pico_core::note::Note;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub(super) fn run<P: Platform>(mut server: Server) -> Result<(), Failure> {
    log::start(server.logs);
    if let Some(descriptors) = process::raise_descriptors() {
        server.fit(descriptors);
    }
    let (notes, end) = watch(log::events(), server.join_timeout);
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

/// Wraps an event sink to detect fatal events: a duplicate node ID or a failed join. Returns the
/// new sink and a cell that receives the error message.
fn watch(notes: Notes, join_timeout: Duration) -> (Notes, Arc<OnceLock<String>>) {
    let end = Arc::new(OnceLock::new());
    let seen = Arc::clone(&end);
    let watching: Notes = Arc::new(move |note| {
        if let Note::Namesake { .. } = note {
            let why = "exiting because a newer node in the cluster has the same cluster.node-id; \
                       give each node a unique ID";
            seen.get_or_init(|| why.into());
        } else if let Note::Deserted = note {
            let why = "cluster.abort-if-join-fails: no node in cluster.join was found within";
            seen.get_or_init(|| {
                format!("{why} {join_timeout:?}; check the addresses, firewall and cluster keys")
            });
        }
        notes(note);
    });
    (watching, end)
}
