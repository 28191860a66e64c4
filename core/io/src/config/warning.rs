//! Warnings about a configuration that is valid, but unsafe or probably a mistake.

use crate::log;

/// A warning that a process logs at startup and that `pico config` prints.
///
/// New warnings use `Setting`. The other variants have log messages that are a stable interface.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Warning {
    /// A message that names the setting, the risk and the remedy.
    #[error("{0}")]
    Setting(String),
    /// The TLS port with this name also accepts plain HTTP.
    #[error("{0}.tls.accept-plain: the port also accepts plain HTTP")]
    AcceptsPlain(&'static str),
    /// A port requires tokens, but the gossip port is open to anyone.
    #[error(
        "cluster.insecure: anyone who can reach the gossip port can bypass token authentication; \
         set cluster.keys on all nodes"
    )]
    TokensWithoutKeys,
    /// The certificate of this service is not verified.
    #[error(
        "tls.insecure-skip-verify: the certificate of {0} is not verified; use tls.root-cas instead"
    )]
    VerificationDisabled(String),
    /// The proxy in this environment variable is ignored, for this reason.
    #[error("{0}: {1}; the agent connects without a proxy")]
    ProxyUnusable(String, String),
}

impl Warning {
    /// Writes the warning to the log.
    pub fn log(&self) {
        match self {
            Self::Setting(what) => log::suspicious_setting(what),
            Self::AcceptsPlain(port) => log::accepts_plain(port),
            Self::TokensWithoutKeys => log::tokens_without_keys(),
            Self::VerificationDisabled(service) => log::verification_disabled(service),
            Self::ProxyUnusable(variable, why) => log::proxy_unusable(variable, why),
        }
    }

    /// Writes the warning to standard error, for a command that has no log.
    pub fn print(&self) {
        log::write_stderr(&format!("warning: {self}"));
    }
}
