//! Reads the proxy settings from the Windows registry.

use super::SystemProxy;
use windows_registry::{CURRENT_USER, LOCAL_MACHINE};

/// Returns the user's proxy, or else the machine's.
pub(super) fn read() -> Option<SystemProxy> {
    of_user().or_else(of_machine)
}

fn of_user() -> Option<SystemProxy> {
    let key = CURRENT_USER.open(SETTINGS).ok()?;
    key.get_u32("ProxyEnable").ok().filter(|enabled| *enabled != 0)?;
    let exceptions = key.get_string("ProxyOverride").unwrap_or_default();
    SystemProxy::from_windows(&key.get_string("ProxyServer").ok()?, &exceptions)
}

fn of_machine() -> Option<SystemProxy> {
    let key = LOCAL_MACHINE.open(format!(r"{SETTINGS}\Connections")).ok()?;
    SystemProxy::from_winhttp(&key.get_value("WinHttpSettings").ok()?)
}

const SETTINGS: &str = r"Software\Microsoft\Windows\CurrentVersion\Internet Settings";
