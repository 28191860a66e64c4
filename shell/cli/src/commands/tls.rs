//! TLS flags for commands that act as clients. Each `--tls.*` flag also accepts the agent's
//! spelling, `--connect.tls.*`.

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};
use pico_io::config::{AGENT_KEYS, CLIENT_TLS_KEYS, Refusal};
use pico_io::parse::config_error::ConfigError;
use pico_io::transport::tls::Profile;
use std::path::Path;

/// The flag that enables HTTP/2, in commands that support it.
pub(crate) const HTTP2_ARG: &str = "http2";

pub(crate) fn arguments() -> impl Iterator<Item = Arg> {
    CLIENT_TLS_KEYS.flags().map(with_agent_alias)
}

/// Makes a flag also accept the name of the agent's corresponding `connect` key.
pub(super) fn with_agent_alias(flag: Arg) -> Arg {
    let is_same = |name: &&str| name.strip_prefix("connect.") == Some(flag.get_id().as_str());
    let of_agent = AGENT_KEYS.names().find(is_same);
    flag.alias(of_agent)
}

/// Builds the TLS profile for connecting to `host`, or returns `None` if the URL does not use TLS.
/// `url` is the name of the URL argument, for error messages. `default_cas` applies unless a flag
/// or a variable names other CAs.
pub(crate) fn build_profile(
    matches: &ArgMatches,
    host: &str,
    secure: bool,
    url: &str,
    default_cas: Option<&Path>,
) -> Result<Option<Profile>, Refusal> {
    if !secure {
        // Reject TLS flags but ignore TLS environment variables, which may be meant for other
        // commands.
        let flag = matches.ids().find(|id| {
            let given = matches.value_source(id.as_str()) == Some(ValueSource::CommandLine);
            given && id.as_str().starts_with("tls.")
        });
        let why =
            |flag| Refusal(format!("--{flag}: {url} must start with https:// to use TLS options"));
        return flag.map_or(Ok(None), |flag| Err(why(flag)));
    }
    let mut tls = CLIENT_TLS_KEYS.read_flags_and_env(matches)?;
    if tls.root_cas.is_none() {
        tls.root_cas = default_cas.map(Path::to_path_buf);
    }
    // Only some commands define `--http2`.
    tls.http2 = matches.try_get_one(HTTP2_ARG).ok().flatten().copied().unwrap_or_default();
    let refuse = |wrong| Refusal(ConfigError::join(wrong, "--tls.", "\n"));
    Profile::open(&tls, host).map(Some).map_err(refuse)
}
