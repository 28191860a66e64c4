//! Reads `PICO_TOKEN` for the commands without configuration keys (`spec/profiles.md`).
//!
//! The variable can be set for a whole shell or CI job, so its token goes only to the server that
//! its invite names, or to a URL that the command names.

use super::invite_format::Invite;
use pico_core::gossip::Key;
use pico_io::config::Profile;
use pico_io::log;
use pico_io::parse::address::split_url;
use pico_io::parse::invite::contains_invite;
use std::env;

pub(super) const NAME: &str = "PICO_TOKEN";
/// Stands for the profile's name in messages.
pub(super) const PROFILE_NAME: &str = "from PICO_TOKEN";

/// Returns the variable's login if it is for `url`, or without `url` if it is an invite. Fails if
/// the variable is set, but must not be used.
pub(super) fn read(url: Option<&str>) -> Result<Option<Invite>, String> {
    let Some(text) = env::var(NAME).ok().filter(|text| !text.is_empty()) else { return Ok(None) };
    // `pico forward` sends the token to this URL.
    let forward_url = env::var("PICO_URL").ok().filter(|own| !own.is_empty());
    if let Some((own, url)) = forward_url.as_deref().zip(url)
        && !contains_invite(&text)
        && !is_same_server(own, url)
    {
        return Err("PICO_URL names another server".into());
    }
    parse(text.trim(), url).map(Some)
}

/// Like [`read`], for a command that can continue without the variable.
pub(super) fn read_or_warn(url: Option<&str>) -> Option<Invite> {
    read(url).inspect_err(|why| warn_unused(why)).ok().flatten()
}

pub(super) fn warn_unused(why: &str) {
    log::write_stderr(&format!("warning: {NAME} is not used: {why}"));
}

/// Parses an invite, which must be for `url`, or combines a token with `url`.
pub(super) fn parse(text: &str, url: Option<&str>) -> Result<Invite, String> {
    if contains_invite(text) {
        let invite = Invite::decode(text)?;
        let Profile { url: agents, proxy_url, admin_url, .. } = &invite.profile;
        let is_own = |url| {
            [agents]
                .into_iter()
                .chain(proxy_url)
                .chain(admin_url)
                .any(|own| is_same_server(own, url))
        };
        if !url.is_none_or(is_own) {
            return Err(format!("the invite is for {agents}, and not for this URL"));
        }
        return Ok(invite);
    }
    if text.is_empty() {
        return Err("the value is empty".into());
    }
    if Key::parse(text).is_ok() {
        return Err("this is a signing key; create a token from it with pico token create".into());
    }
    if !pico_core::head::valid_target(text.as_bytes()) {
        return Err("expected a token of visible ASCII characters, without spaces".into());
    }
    let url = url.ok_or("a token does not name its server; pass --url")?;
    let profile = Profile { url: url.into(), token: Some(text.into()), ..Profile::default() };
    Ok(Invite { profile, root_cas: Vec::new() })
}

/// Returns whether two URLs have the same scheme, host and port.
pub(super) fn is_same_server(one: &str, other: &str) -> bool {
    let origin = |url: &str| {
        let ((host, port), _, uses_tls) = split_url(url, &["http", "ws"]).ok()?;
        Some((host.to_ascii_lowercase(), port, uses_tls))
    };
    origin(one).is_some_and(|one| origin(other) == Some(one))
}
