//! Keeps the token of an HTTPS invite from traveling in plain text (`spec/profiles.md`).

use super::address::split_url;
use std::net::IpAddr;

/// A token from a setting, a file or an invite. It has no `Debug`, because it is secret.
pub(crate) struct Token {
    pub(crate) text: String,
    /// Whether the token is that of an HTTPS invite.
    pub(crate) requires_tls: bool,
}

/// How a token travels to a server.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Channel {
    /// The connection uses TLS, or stays on this machine.
    Protected,
    /// Anyone on the network path can read the token.
    #[default]
    Plain,
}

impl Token {
    /// Returns a token that was given without an invite, and so may travel on any channel.
    pub(crate) const fn bare(text: String) -> Self {
        Self { text, requires_tls: false }
    }
}

impl Channel {
    /// Classifies a connection to `host`. An HTTP proxy can be on another machine, and its
    /// `localhost` is then not this one.
    pub fn new(host: &str, uses_tls: bool, has_proxy: bool) -> Self {
        let is_local = match host.parse::<IpAddr>() {
            Ok(ip) => ip.to_canonical().is_loopback() || ip.is_unspecified(),
            // DNS decides where any other name leads, even one below `localhost`.
            Err(_) => host.eq_ignore_ascii_case("localhost"),
        };
        if uses_tls || is_local && !has_proxy { Self::Protected } else { Self::Plain }
    }

    /// Classifies a direct connection to `url`.
    pub fn of_url(url: &str) -> Self {
        match split_url(url, &["http", "ws"]) {
            Ok(((host, _), _, uses_tls)) => Self::new(&host, uses_tls, false),
            Err(_) => Self::Plain,
        }
    }

    /// Fails if a token that requires TLS would travel in plain text.
    pub fn check(self, requires_tls: bool) -> Result<(), &'static str> {
        if requires_tls && self == Self::Plain { Err(PLAIN_TEXT_MESSAGE) } else { Ok(()) }
    }

    /// Returns the text of a token that may travel on this channel.
    pub(crate) fn admit(self, token: Token) -> Result<String, &'static str> {
        self.check(token.requires_tls)?;
        Ok(token.text)
    }
}

const PLAIN_TEXT_MESSAGE: &str = "the token of an https:// invite must not travel in plain text; \
    use a URL that starts with https://";
