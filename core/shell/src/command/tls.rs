//! How a command asks by TLS: by the flags of an agent's `connect.tls`, also without the first word.

use crate::config::{AGENT_KEYS, CLIENT_TLS_KEYS, Refusal};
use crate::tls::{ClientTls, Profile, ReloadedConfig};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};

/// The flag by which HTTP/2 is spoken, for a command that can.
pub(crate) const HTTP2: &str = "http2";

pub(crate) fn arguments() -> impl Iterator<Item = Arg> {
    CLIENT_TLS_KEYS.flags().map(|flag| {
        let of_agent = AGENT_KEYS
            .names()
            .find(|name| name.strip_prefix("connect.").is_some_and(|short| flag.get_id() == short));
        flag.alias(of_agent)
    })
}

/// How `host` is asked, if by TLS, as the `url` that names it says.
pub(crate) fn profile(
    matches: &ArgMatches,
    host: &str,
    secure: bool,
    url: &str,
) -> Result<Option<Profile>, Refusal> {
    if !secure {
        // What is in the environment may be for other commands.
        let flag = matches.ids().find(|id| {
            let given = matches.value_source(id.as_str()) == Some(ValueSource::CommandLine);
            given && id.as_str().starts_with("tls.")
        });
        let why =
            |flag| Refusal(format!("--{flag}: {url} must start with https:// to use TLS options"));
        return flag.map_or(Ok(None), |flag| Err(why(flag)));
    }
    let mut tls = CLIENT_TLS_KEYS.read(matches)?;
    // Only some commands have it.
    tls.http2 = matches.try_get_one(HTTP2).ok().flatten().copied().unwrap_or_default();
    let refuse = |wrong: Vec<String>| {
        let told = wrong.into_iter().map(|why| format!("--tls.{why}"));
        Refusal(told.collect::<Vec<_>>().join("\n"))
    };
    let profile = |tls: ClientTls| {
        let name = tls.name(host).map_err(|why| vec![why])?;
        Ok(Profile { config: ReloadedConfig::open(&tls)?, name })
    };
    profile(tls).map(Some).map_err(refuse)
}
