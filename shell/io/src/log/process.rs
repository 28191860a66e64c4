//! Log events about a process's ports, settings, stored state and lifecycle.

use super::event::PROCESS;
use pico_core::host::Fault;
use std::fmt::Display;
use std::net::SocketAddr;

/// Logs that a port is listening, and whether it uses TLS.
pub(crate) fn listening(port: &str, address: SocketAddr, tls: bool) {
    let tls = tls.then_some(true);
    tracing::info!(target: PROCESS, port, %address, tls, "listening");
}

/// Logs that the request inspector is listening.
pub fn inspector_listening(address: SocketAddr, url: &str) {
    tracing::info!(target: PROCESS, port = "inspector", %address, url, "listening");
}

/// Logs that a fixed port is listening for a TCP or UDP endpoint.
pub(crate) fn listening_for_endpoint(port: &str, address: SocketAddr, endpoint: &dyn Display) {
    tracing::info!(target: PROCESS, port, %address, %endpoint, "listening");
}

/// Logs why a connection was closed before TLS or HTTP began. `suppressed` counts the similar
/// rejections that were not logged.
pub(crate) fn connection_rejected(
    port: &str,
    peer: SocketAddr,
    (why, hint): (&str, &str),
    suppressed: u64,
) {
    tracing::warn!(target: PROCESS, port, %peer, why, hint, suppressed, "connection rejected");
}

/// Logs that `accept` failed, so new connections wait in the listen backlog.
pub(crate) fn accept_failed(fault: Fault) {
    let (what, hint) = if fault == Fault::Exhausted {
        (
            "connections wait: more descriptors are needed (ulimit -n)",
            "cannot accept connections: out of file descriptors; raise ulimit -n",
        )
    } else {
        (
            "connections wait: they cannot be accepted",
            "accept() failed; new connections stay in the listen backlog until it succeeds",
        )
    };
    tracing::warn!(target: PROCESS, why = %fault, hint, "{what}");
}

/// Logs that the file descriptor limit restricts each of the agent's endpoints to `tunnels`
/// tunnels.
pub fn descriptor_limit_low(descriptors: usize, tunnels: usize) {
    let hint = "the file descriptor limit is too low for connect.tunnels, so each endpoint uses \
        fewer tunnels; raise ulimit -n, or split the endpoints across more agents";
    tracing::warn!(
        target: PROCESS, descriptors, tunnels, hint,
        "fewer tunnels than connect.tunnels: they would leave too few descriptors for requests; \
         raise ulimit -n, or share the endpoints between agents"
    );
}

/// Logs that the agent's tunnels may exhaust the system's ephemeral ports.
pub fn ephemeral_ports_low(endpoints: usize, ports: u64) {
    let hint = "the agent may run out of ephemeral ports; widen net.ipv4.ip_local_port_range, or \
        split the endpoints across more agents";
    tracing::warn!(
        target: PROCESS, endpoints, ports, hint,
        "its tunnels may take more than half of the ports for connections to one address: some may \
         stay offline; widen net.ipv4.ip_local_port_range, or share endpoints between agents"
    );
}

/// Logs that the revocations file could not be written, so a restart may lose revocations.
pub(crate) fn revocations_write_failed(why: &str) {
    let hint = "cannot save revocations, so a restart may lose them; make sure that \
        cluster.revocations-file is writable and the disk has free space";
    tracing::warn!(target: PROCESS, why, hint, "what was revoked is not kept for the next start");
}

/// Logs where a node without `state-dir` keeps its state.
pub(crate) fn using_default_state_dir(path: &std::path::Path) {
    let directory = path.display().to_string();
    tracing::info!(target: PROCESS, directory, "using the default state directory");
}

/// Logs that a node cannot use the default state directory.
pub(crate) fn no_default_state_dir(why: &str) {
    let hint = "set state-dir";
    tracing::warn!(target: PROCESS, why, hint, "no state directory, so changes are refused");
}

/// Logs that a write to the state directory failed.
pub(crate) fn state_write_failed(why: &str) {
    let hint = "a restart may lose recent changes, such as revocations; make sure that state-dir \
        is writable and the disk has free space";
    tracing::error!(target: PROCESS, why, hint, "cannot save state");
}

/// Logs that a write to the state directory succeeded after a failure.
pub(crate) fn state_write_recovered() {
    tracing::info!(target: PROCESS, "saved state after an earlier failure");
}

/// Logs a warning about a setting that is valid but probably a mistake.
pub(crate) fn suspicious_setting(what: &str) {
    tracing::warn!(target: PROCESS, "{what}");
}

/// Logs the HTTP proxy that the agent connects through, and the setting or variable that named it.
pub fn using_proxy(proxy: &str, from: &str) {
    tracing::info!(target: PROCESS, proxy, from, "reaches its server by a proxy");
}

/// Logs the profile from which a command takes its server and token.
pub fn using_profile(profile: &str, url: &str) {
    tracing::info!(target: PROCESS, profile, url, "using a profile");
}

/// Logs that a node has found a configuration file that its command line does not name.
pub fn using_config(file: &str) {
    tracing::info!(target: PROCESS, file, "using the configuration file in the working directory");
}

/// Logs that the agent was paused or resumed.
pub fn pause_changed(paused: bool) {
    let what = if paused { "paused: requests are refused" } else { "resumed" };
    tracing::info!(target: PROCESS, "{what}");
}

/// Logs that a second signal makes the process exit without finishing its drain.
pub(crate) fn forced_exit() {
    let hint = "exiting immediately and aborting the requests in flight";
    tracing::warn!(
        target: PROCESS, hint,
        "a second signal: ends at once, and cuts what is under way"
    );
}

/// Logs that the routes to a node's seeds start at another address than the node advertises.
pub(crate) fn seeds_on_other_network(advertised: std::net::IpAddr, source: std::net::IpAddr) {
    let hint = "if the other nodes cannot reach the advertised address, set gossip.advertise-addr";
    tracing::info!(
        target: super::event::CLUSTER, %advertised, %source, hint,
        "the node reaches its seeds from another address than it advertises"
    );
}
