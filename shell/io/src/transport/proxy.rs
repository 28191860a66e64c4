//! Selects the HTTP proxy for an outbound connection, from `connect.proxy-url`, the standard
//! environment variables or the system's settings (`spec/agent.md`).

use super::no_proxy;
use super::system_proxy::SystemProxy;
use crate::parse::address::{self, format_host_port};
use percent_encoding::percent_decode_str;
use std::fmt;

/// The address and credentials of an HTTP proxy.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    pub(crate) host: String,
    pub(crate) port: u16,
    /// Whether the connection to the proxy itself uses TLS.
    pub(crate) tls: bool,
    /// The `user:password` credentials for the proxy, if any.
    pub(crate) credentials: Option<Vec<u8>>,
}

/// The value of `connect.proxy-url`.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum ProxyUrl {
    /// The key is not set, so the environment variables select the proxy.
    #[default]
    Unset,
    /// No proxy is used, regardless of the environment.
    Off,
    /// This proxy is used.
    Given(Proxy),
}

/// Whether and through which proxy the agent connects to the server.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum ProxyChoice {
    /// Connect without a proxy.
    #[default]
    Direct,
    /// Connect through a proxy. The string names the key or variable that selected it.
    Via(Proxy, &'static str),
    /// Connect directly, because a proxy variable is invalid. Contains the variable name and the
    /// reason.
    Unusable(&'static str, String),
}

impl Proxy {
    /// Parses `http://user:password@host:port`, or `https://` for a proxy that uses TLS. Errors
    /// never quote the input, because any part of it may be a password.
    fn parse(text: &str) -> Result<Self, String> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        if let Some(other) = SOCKS_SCHEMES.iter().find(|other| scheme.eq_ignore_ascii_case(other)) {
            return Err(format!("{other}:// proxies are not supported: {INVALID_URL_MESSAGE}"));
        }
        let (user, authority) = match rest.rsplit_once('@') {
            Some((user, authority)) => (Some(user), authority),
            None => (None, rest),
        };
        let tls = scheme.eq_ignore_ascii_case("https");
        let usual = if tls { 443 } else { 80 };
        let authority =
            address::parse_authority(authority.strip_suffix('/').unwrap_or(authority), Some(usual))
                .ok();
        let fine = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte);
        let authority = authority.filter(|(host, _)| host.bytes().all(fine));
        let authority = authority.filter(|_| tls || scheme.eq_ignore_ascii_case("http"));
        let (host, port) = authority.ok_or(INVALID_URL_MESSAGE)?;
        let user = user.filter(|user| !user.is_empty()).map(|user| {
            let colon = if user.contains(':') { "" } else { ":" };
            percent_decode_str(user).chain(colon.bytes()).collect()
        });
        Ok(Self { host, port, tls, credentials: user })
    }
}

/// Formats the proxy URL without credentials.
impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls { "https" } else { "http" };
        write!(f, "{scheme}://{}", format_host_port(&self.host, self.port))
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl ProxyUrl {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let off = text.is_empty() || text.eq_ignore_ascii_case("off");
        if off { Ok(Self::Off) } else { Proxy::parse(text).map(Self::Given) }
    }

    /// Selects the proxy for a server. `tls` is true if the server URL uses TLS, and `variable`
    /// looks up environment variables.
    pub fn choose(
        &self,
        (host, port): (&str, u16),
        tls: bool,
        variable: impl Fn(&str) -> Option<String>,
    ) -> ProxyChoice {
        match self {
            Self::Given(proxy) => return ProxyChoice::Via(proxy.clone(), CONFIG_KEY),
            // Use the environment variables only for TLS servers. Many proxies allow CONNECT only
            // to port 443, which plain HTTP does not use.
            Self::Unset if tls => {}
            Self::Off | Self::Unset => return ProxyChoice::Direct,
        }
        let bypassed = |list: &str| no_proxy::list_matches(list, host, port);
        let mut lists = NO_PROXY.into_iter().filter_map(&variable);
        if no_proxy::is_local(host) || lists.any(|list| bypassed(&list)) {
            return ProxyChoice::Direct;
        }
        let lookup = |name: &&'static str| {
            let text = variable(name)?.trim().to_owned();
            (!text.is_empty()).then_some((*name, text))
        };
        let system =
            || Some((SYSTEM_SOURCE, SystemProxy::read()?.address_for(host, port)?.to_owned()));
        match VARIABLES.iter().find_map(lookup).or_else(system) {
            None => ProxyChoice::Direct,
            Some((name, text)) => match Proxy::parse(&text) {
                Ok(proxy) => ProxyChoice::Via(proxy, name),
                Err(why) => ProxyChoice::Unusable(name, why),
            },
        }
    }
}

/// Reads an environment variable of this process, for [`ProxyUrl::choose`].
pub fn env_var(name: &str) -> Option<String> {
    Some(std::env::var_os(name)?.to_string_lossy().into_owned())
}

/// The configuration key that overrides all proxy environment variables.
pub(crate) const CONFIG_KEY: &str = "connect.proxy-url";
/// The name of the source for a proxy from the settings of Windows or macOS.
const SYSTEM_SOURCE: &str = "system settings";
const VARIABLES: [&str; 4] = ["https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"];
const NO_PROXY: [&str; 2] = ["no_proxy", "NO_PROXY"];
/// SOCKS URL schemes, which other tools support but Pico does not.
const SOCKS_SCHEMES: [&str; 4] = ["socks4", "socks4a", "socks5", "socks5h"];
const INVALID_URL_MESSAGE: &str = "expected http://host:port, or http://user:password@host:port";

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Option<(String, u16, Option<String>)> {
        let proxy = Proxy::parse(text).ok()?;
        let user = proxy.credentials.map(|user| String::from_utf8(user).unwrap());
        Some((proxy.host, proxy.port, user))
    }

    #[test]
    fn common_proxy_url_forms_are_parsed() {
        for (text, host, port, user) in [
            ("http://proxy:3128", "proxy", 3128, None),
            ("HTTP://proxy:3128/", "proxy", 3128, None),
            ("proxy:3128", "proxy", 3128, None),
            ("http://proxy", "proxy", 80, None),
            ("http://[2001:db8::1]:3128", "2001:db8::1", 3128, None),
            ("http://me:secret@proxy:3128", "proxy", 3128, Some("me:secret")),
            ("me:secret@proxy:3128", "proxy", 3128, Some("me:secret")),
            ("http://me@proxy:3128", "proxy", 3128, Some("me:")),
            ("http://corp%5Cme:p%40ss%3a%2F@proxy:3128", "proxy", 3128, Some("corp\\me:p@ss:/")),
            ("http://me:p@ss/%w@proxy:3128", "proxy", 3128, Some("me:p@ss/%w")),
            ("http://@proxy:3128", "proxy", 3128, None),
            ("https://me@proxy", "proxy", 443, Some("me:")),
        ] {
            let user = user.map(str::to_owned);
            assert_eq!(parsed(text), Some((host.to_owned(), port, user)), "{text}");
        }
    }

    #[test]
    fn proxy_errors_and_display_omit_credentials() {
        for text in [
            "socks5://me:secret@proxy:1080",
            "ftp://me:secret@proxy",
            "http://me:secret@",
            "http://me:secret@proxy:0",
            "http://me:secret@proxy:3128/path",
            "http://me:secret@pro xy:3128",
            "http://me:secret",
            "http://me:secret%40proxy:3128",
            "http://secret%40proxy:3128",
            "secret://proxy:3128",
        ] {
            let why = Proxy::parse(text).unwrap_err();
            assert!(why.contains("expected http://host:port") && !why.contains("secret"), "{why}");
        }
        let why = Proxy::parse("SOCKS5://proxy:1080").unwrap_err();
        assert!(why.starts_with("socks5:// proxies are not supported"), "{why}");
        let proxy = Proxy::parse("http://me:secret@proxy:3128").unwrap();
        assert_eq!(format!("{proxy} {proxy:?}"), "http://proxy:3128 http://proxy:3128");
        let proxy = Proxy::parse("HTTPS://me:secret@proxy:3128").unwrap();
        assert_eq!(proxy.to_string(), "https://proxy:3128");
    }

    /// Describes the proxy that is selected for `server` when the variables in `set` are defined.
    fn chosen(url: &str, server: (&str, u16), tls: bool, set: &[(&str, &str)]) -> String {
        let url = if url == "-" { ProxyUrl::Unset } else { ProxyUrl::parse(url).unwrap() };
        let variable = |name: &str| {
            set.iter().find(|(other, _)| *other == name).map(|(_, text)| (*text).to_owned())
        };
        match url.choose(server, tls, variable) {
            ProxyChoice::Direct => "direct".to_owned(),
            ProxyChoice::Via(proxy, from) => format!("{} {from}", proxy.host),
            ProxyChoice::Unusable(from, _) => format!("unusable {from}"),
        }
    }

    #[test]
    fn proxy_config_key_takes_precedence_over_environment_variables() {
        let all = [
            ("https_proxy", "one"),
            ("HTTPS_PROXY", "two"),
            ("all_proxy", "three"),
            ("ALL_PROXY", "four"),
            ("http_proxy", "five"),
            ("HTTP_PROXY", "six"),
        ];
        let server = ("pico.example.com", 443);
        let local = ("127.0.0.1", 443);
        for (from, tls, expected) in [
            (0, true, "one https_proxy"),
            (1, true, "two HTTPS_PROXY"),
            (2, true, "three all_proxy"),
            (3, true, "four ALL_PROXY"),
            (4, true, "direct"),
            (0, false, "direct"),
        ] {
            assert_eq!(chosen("-", server, tls, &all[from..]), expected);
        }
        assert_eq!(chosen("-", local, true, &all), "direct");
        assert_eq!(chosen("key", server, true, &all), "key connect.proxy-url");
        assert_eq!(chosen("key", local, true, &[("NO_PROXY", "*")]), "key connect.proxy-url");
        assert_eq!(chosen("off", server, true, &all), "direct");
        assert_eq!(chosen("", server, true, &all), "direct");
        let empty = [("https_proxy", " "), ("all_proxy", "socks5://proxy:1080")];
        assert_eq!(chosen("-", server, true, &empty), "unusable all_proxy");
        for list in ["no_proxy", "NO_PROXY"] {
            let set = [("https_proxy", "one"), (list, "example.com:443")];
            assert_eq!(chosen("-", server, true, &set), "direct");
            assert_eq!(chosen("-", ("pico.example.com", 8443), true, &set), "one https_proxy");
        }
    }
}
