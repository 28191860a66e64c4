//! The syntax of one route: its keys, and the short form `PATH=SERVICE,OPTION`.

use crate::config::agent::forwarding::Forwarding;
use crate::config::agent::host_header::parse_host_header;
use crate::config::agent::http_version::HttpVersion;
use crate::config::tls::{name, set_file};
use crate::config::value::flag;
use crate::parse::suggest::unknown_key_error;
use crate::transport::tls::ClientTls;
use pico_core::agent::{HostHeader, PathPrefix};
use pico_core::internal::agent::HeaderRules;
use pico_core::internal::rules::{check_literal_path, clean};

/// The settings of a route, before they are checked against each other.
#[derive(Clone, Default, Debug)]
pub(super) struct UnvalidatedRoute {
    pub(super) prefix: Option<PathPrefix>,
    pub(super) addr: Option<String>,
    pub(super) strip_prefix: Option<bool>,
    pub(super) spa: bool,
    pub(super) host_header: HostHeader,
    pub(super) forwarding: Forwarding,
    pub(super) http_version: HttpVersion,
    pub(super) tls: ClientTls,
    pub(super) headers: HeaderRules,
    /// The keys that have been set and that do not apply to a folder.
    pub(super) service_keys: Vec<String>,
}

impl UnvalidatedRoute {
    /// Applies `PATH=SERVICE`, followed by options after commas. An option is `KEY=VALUE`, or `KEY`
    /// for `KEY=true`.
    pub(super) fn apply_flag(&mut self, text: &str) -> Result<(), String> {
        let text = clean(text);
        let mut parts = text.split(',').map(str::trim);
        let route = parts.next().and_then(|first| first.split_once('='));
        // The error does not repeat the text, which could be a URL with a password.
        let (path, addr) = route.ok_or("expected PATH=SERVICE, such as /api=8000")?;
        self.set("path", path.trim())?;
        self.set("addr", addr.trim())?;
        for option in parts.filter(|option| !option.is_empty()) {
            match option.split_once('=') {
                _ if option.starts_with('/') => {
                    return Err("expected one route; repeat the flag or the item for each".into());
                }
                // Unlike a header rule, the text of a route is not treated as a secret.
                _ if ["request-header", "response-header"]
                    .iter()
                    .any(|it| option.starts_with(it)) =>
                {
                    return Err(HEADERS_NEED_MAPPING.into());
                }
                Some(("path" | "addr", _)) => return Err("expected one PATH=SERVICE".into()),
                Some((key, value)) => {
                    self.set(key.trim(), &clean(value))
                        .map_err(|why| add_key_to_error(key.trim(), why))?;
                }
                None if KEYS.contains(&option) && !SWITCHES.contains(&option) => {
                    return Err(format!("expected {option}=VALUE"));
                }
                None => self.set(option, "true")?,
            }
        }
        Ok(())
    }

    /// Applies one key.
    pub(super) fn set(&mut self, key: &str, text: &str) -> Result<(), String> {
        match key {
            "path" => self.prefix = Some(parse_prefix(&clean(text))?),
            "addr" => self.addr = Some(clean(text)),
            "strip-prefix" | "strip" => self.strip_prefix = Some(flag(text)?),
            "spa" => self.spa = flag(text)?,
            _ => {
                self.set_service_key(key, text)?;
                self.service_keys.push(key.into());
            }
        }
        Ok(())
    }

    fn set_service_key(&mut self, key: &str, text: &str) -> Result<(), String> {
        match key {
            "host-header" => parse_host_header(text).map(|found| self.host_header = found),
            "forwarded-host" => self.forwarding.set_host(text),
            "retry-for" => self.forwarding.set_retry_for(text),
            "protocol" => {
                let version = HttpVersion::parse(text).ok().filter(|it| it.layer4_name().is_none());
                let wrong = || format!("expected auto, http1, h2c or h2, not {text:?}");
                version.map(|found| self.http_version = found).ok_or_else(wrong)
            }
            "tls.root-cas" => set_file(&mut self.tls.root_cas, text),
            "tls.cert" => set_file(&mut self.tls.cert, text),
            "tls.key" => set_file(&mut self.tls.key, text),
            "tls.server-name" => name(&mut self.tls.server_name, text),
            "tls.insecure-skip-verify" => flag(text).map(|found| self.tls.insecure = found),
            _ if key.starts_with("access.") || key.starts_with("health-check") => {
                Err("applies to a whole listener, not to one of its routes".into())
            }
            _ => Err(unknown_key_error(key, KEYS.iter().copied())),
        }
    }
}

/// Adds an option's key to an error that does not name it.
fn add_key_to_error(key: &str, why: String) -> String {
    if why.contains(key) { why } else { format!("{key}: {why}") }
}

/// Parses a path prefix. `api`, `/api`, `/api/` and `/api/*` are the same.
fn parse_prefix(text: &str) -> Result<PathPrefix, String> {
    if matches!(text.as_bytes(), [drive, b':', b'/' | b'\\', ..] if drive.is_ascii_alphabetic()) {
        return Err(format!(
            "expected a URL path, not {text:?}; Git Bash turns a leading slash into a Windows \
             path, so omit the slash, as in api=8000"
        ));
    }
    if text.starts_with('^')
        || text.starts_with("~ ")
        || text.starts_with("~/")
        || text.contains("(.")
        || text.contains(".*")
    {
        return Err(format!(
            "expected a prefix such as /api, not {text:?}; a route is not a regular expression, \
             and always includes the paths below its prefix"
        ));
    }
    let bare = ["/*", "/**"].iter().find_map(|end| text.strip_suffix(end)).unwrap_or(text);
    let bare = bare.trim_matches('/');
    if bare.is_empty() {
        return Err("expected a path such as /api; the main service already handles /".into());
    }
    if !text.starts_with('/') && bare.contains(':') {
        return Err("expected a fixed path such as /api, without a host or parameters".into());
    }
    check_literal_path(&format!("/{bare}"))?;
    PathPrefix::parse(&format!("/{bare}")).ok_or_else(|| {
        format!(
            "expected a path of whole segments and at most 256 bytes, such as /api or /api/v1, \
             not {text:?}"
        )
    })
}

const HEADERS_NEED_MAPPING: &str = "--request-header and --response-header apply to all routes; \
    for one route, write it in a configuration file with the keys path, addr and request-headers \
    or response-headers";
const SWITCHES: [&str; 3] = ["strip-prefix", "spa", "tls.insecure-skip-verify"];
const KEYS: &[&str] = &[
    "path",
    "addr",
    "strip-prefix",
    "spa",
    "host-header",
    "forwarded-host",
    "request-headers",
    "response-headers",
    "retry-for",
    "protocol",
    "tls.root-cas",
    "tls.cert",
    "tls.key",
    "tls.server-name",
    "tls.insecure-skip-verify",
];
