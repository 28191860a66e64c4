//! The syntax of one route: its keys, and the short form `PATH=SERVICE,OPTION`.

use crate::config::agent::listener::ListenerSettings;
use crate::config::agent::listener_keys::{ListenerKey, ListenerKind, Scope};
use crate::config::value::flag;
use crate::parse::suggest::unknown_key_error;
use pico_core::agent::PathPrefix;
use pico_core::internal::rules::{check_literal_path, clean};

/// The settings of a route, before they are checked against each other.
#[derive(Clone, Debug)]
pub(in crate::config::agent) struct UnvalidatedRoute {
    pub(super) prefix: Option<PathPrefix>,
    pub(super) addr: Option<String>,
    pub(super) strip_prefix: Option<bool>,
    pub(super) settings: ListenerSettings,
    /// The keys that have been set and that do not apply to a folder.
    pub(super) service_keys: Vec<&'static str>,
}

impl UnvalidatedRoute {
    pub(super) const fn new(settings: ListenerSettings) -> Self {
        Self { prefix: None, addr: None, strip_prefix: None, settings, service_keys: Vec::new() }
    }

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
                    .any(|prefix| option.starts_with(prefix)) =>
                {
                    return Err(HEADERS_NEED_MAPPING.into());
                }
                Some(("path" | "addr", _)) => return Err("expected one PATH=SERVICE".into()),
                Some((key, value)) => {
                    let key = key.trim();
                    check_key(key)?;
                    self.set(key, &clean(value)).map_err(|why| format!("{key}: {why}"))?;
                }
                None if needs_value(option) => {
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
            _ => self.set_listener_key(key, text)?,
        }
        Ok(())
    }

    fn set_listener_key(&mut self, name: &str, text: &str) -> Result<(), String> {
        check_key(name)?;
        let row = find_key(name).ok_or("applies to a whole listener, not to one of its routes")?;
        let result = row.key.set(&mut self.settings, text);
        if name == "protocol" && (result.is_err() || self.settings.protocol.layer4_name().is_some())
        {
            return Err(format!("expected auto, http1, h2c or h2, not {text:?}"));
        }
        if !row.applies_to(ListenerKind::Folder) {
            self.service_keys.push(row.name());
        }
        result
    }
}

/// Returns whether a route's key can have several values.
pub(super) fn is_list_key(name: &str) -> bool {
    find_key(name).is_some_and(|row| row.key.is_list())
}

/// Returns whether a route has the key `name`, and the key is not a switch.
fn needs_value(name: &str) -> bool {
    matches!(name, "path" | "addr")
        || find_key(name).is_some_and(|row| row.key.placeholder != "true|false")
}

fn find_key(name: &str) -> Option<&'static ListenerKey> {
    ListenerKey::find(name).filter(|key| key.has_scope(Scope::Route))
}

/// Rejects a key that belongs neither to a route nor to its whole listener.
fn check_key(name: &str) -> Result<(), String> {
    let keys = ListenerKey::all().filter(|key| key.has_scope(Scope::Route)).map(ListenerKey::name);
    let keys = ["path", "addr", "strip-prefix"].into_iter().chain(keys);
    let is_of_listener = name.starts_with("access.") || name.starts_with("health-check");
    if is_of_listener || name == "strip" || keys.clone().any(|key| key == name) {
        return Ok(());
    }
    Err(unknown_key_error(name, keys))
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
