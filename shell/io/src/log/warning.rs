//! Warnings about a configuration that is valid, but unsafe or probably a mistake.

use super::event::PROCESS;
use super::{suspicious_setting, write_stderr};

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
            Self::Setting(what) => suspicious_setting(what),
            Self::AcceptsPlain(port) => {
                let what = "tls.accept-plain: plain HTTP is served here too";
                tracing::warn!(target: PROCESS, port, "{what}");
            }
            Self::TokensWithoutKeys => {
                let what = "tokens are asked for, but without cluster.keys whoever reaches the \
                    gossip port sends requests to any endpoint, and needs none";
                let hint = "anyone who can reach the gossip port can bypass token \
                    authentication; set cluster.keys on all nodes";
                tracing::warn!(target: PROCESS, hint, "{what}");
            }
            Self::VerificationDisabled(service) => {
                let what = "tls.insecure-skip-verify: whoever answers in this service's place is \
                    believed";
                let hint = "the service's certificate is not verified, so an attacker could \
                    impersonate the service; use tls.root-cas instead";
                tracing::warn!(target: PROCESS, service, hint, "{what}");
            }
            Self::ProxyUnusable(variable, why) => {
                let what = "this variable names no usable proxy: the agent connects without one \
                    (connect.proxy-url says otherwise, or off)";
                let hint = "ignoring the invalid proxy setting and connecting directly; fix the \
                    environment variable, or set connect.proxy-url to a proxy URL or to off";
                tracing::warn!(target: PROCESS, variable, why, hint, "{what}");
            }
        }
    }

    /// Writes the warning to standard error, for a command that has no log.
    pub fn print(&self) {
        write_stderr(&format!("warning: {self}"));
    }
}
