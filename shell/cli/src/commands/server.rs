//! `pico server`: runs a node.

use super::screen::report;
use clap::ArgMatches;
use pico_core::host::Fault;
use pico_io::config::{Server, server_sources};
use pico_io::driver::connection::classify_error;
use pico_io::driver::process;
use pico_io::log;
use pico_io::run::Failure;
use pico_io::run::node_config::ConfigMonitor;
use pico_io::run::server::{Plan, watch_fatal_events};
use pico_io::sys::file_watch::wait_for_writers;
use pico_io::sys::platform::Platform;
use std::io;
use std::path::PathBuf;

pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    #[cfg(target_os = "linux")]
    super::daemon::inherit_sockets()?;
    report::start()?;
    report::write();
    // Looking for `pico.yaml` already reads that file.
    let sources = wait_for_writers(|| server_sources(matches))?;
    let is_named = matches.get_one::<String>("config").is_some_and(|path| !path.is_empty());
    let found = sources.path().filter(|_| !is_named).map(str::to_owned);
    // A pipe cannot change.
    let file = sources.path().map(PathBuf::from).filter(|file| file.is_file());
    let (mut server, _) =
        wait_for_writers(|| Server::load(sources.tolerate_broken_lists(), false))?;
    let monitor = file.map(|file| {
        let matches = matches.clone();
        ConfigMonitor::new(file, &server, move || {
            Ok(Server::load(server_sources(&matches)?.tolerate_broken_lists(), false)?.0)
        })
    });
    // Only `pico cluster` names a parent.
    if matches.contains_id("parent") {
        server.make_disposable();
        server.expect_local_balancer();
    } else {
        server.use_default_state_dir();
    }
    log::start(server.logs);
    if let Some(file) = found {
        log::using_config(&file);
    }
    if let Some(descriptors) = process::raise_descriptor_limit() {
        server.fit_to_descriptor_limit(descriptors);
    }
    let (log_sink, end) = watch_fatal_events(log::events(), server.join_timeout);
    let workers = server.node.workers;
    // A port in use is a usage error, which the status file would otherwise describe as an invalid
    // configuration.
    let plan = Plan::bind(server, log_sink)
        .inspect_err(|failure| report::write_exit_reason(&failure.to_string()))?;
    let plan = plan.expecting_agents();
    let plan = plan.with_config_monitor(monitor);
    plan.log_ports()?;
    plan.run::<P>(true).map_err(|error| {
        if classify_error(&error) != Fault::Exhausted {
            return error;
        }
        let hint = "raise ulimit -n or lower --workers";
        io::Error::other(format!("{workers} workers cannot start: {error}; {hint}"))
    })?;
    end.get().map_or(Ok(()), |why| Err(io::Error::other(why.clone()).into()))
}
