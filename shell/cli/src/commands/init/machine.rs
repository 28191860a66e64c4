//! Facts about where `pico init` runs, which decide what it advises.

use std::fs;

/// Returns whether a container runtime has started this process, as with `docker run` or `kubectl
/// exec`. A shell in a container, or a container with systemd, is used like any other machine.
#[cfg(target_os = "linux")]
pub(super) fn is_container_command() -> bool {
    let is_runtime_init = || {
        let name = fs::read_to_string("/proc/1/comm").unwrap_or_default();
        ["docker-init", "podman-init", "catatonit", "tini"].contains(&name.trim())
    };
    // A parent outside the PID namespace has the ID 0.
    let parent = std::os::unix::process::parent_id();
    (parent == 0 || parent == 1 && is_runtime_init())
        && !fs::exists("/run/systemd/system").unwrap_or(false)
}

#[cfg(not(target_os = "linux"))]
pub(super) const fn is_container_command() -> bool {
    false
}

/// Returns the lowest port on which this process can listen without a capability.
pub(super) fn lowest_permitted_port() -> u16 {
    #[cfg(target_os = "linux")]
    let is_restricted = !rustix::process::geteuid().is_root();
    #[cfg(not(target_os = "linux"))]
    let is_restricted = false;
    if !is_restricted {
        return 0;
    }
    let setting = fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start");
    setting.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(1024)
}
