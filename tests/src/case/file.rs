//! Loading, saving, editing and validating cases in YAML.

use super::merge::{difference, merge};
use super::{Case, Config, Fault, Span};
use crate::explain::describe;
use pico_io::parse::text;
use pico_io::sys::overwrite;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

/// An error in loading, saving or validating a case.
#[derive(Debug, thiserror::Error)]
pub enum CaseError {
    /// The case file cannot be read or written.
    #[error("{path}: {error}")]
    File {
        /// The path of the file.
        path: String,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// The text is not a valid case.
    #[error("{0}")]
    Text(String),
    /// The case is well-formed, but its values are out of range or inconsistent.
    #[error("{0}")]
    Sense(String),
}

impl Case {
    /// Loads a case from a YAML file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or does not contain a valid case.
    pub fn load(path: &Path) -> Result<Self, CaseError> {
        Self::load_as(path, false)
    }

    /// Like [`load`](Self::load), but treats any case as a deployment if `is_deployment` is set.
    pub(crate) fn load_as(path: &Path, is_deployment: bool) -> Result<Self, CaseError> {
        let text = read(path)?;
        Self::parse_as(&text, is_deployment).map_err(|error| match error {
            CaseError::Text(why) | CaseError::Sense(why) => {
                let why = Self::option_for_config(path).map_or(why, |option| {
                    format!("this is a configuration file, not a case; pass it with {option}")
                });
                CaseError::Text(format!("{}: {why}", path.display()))
            }
            CaseError::File { .. } => error,
        })
    }

    /// Loads only the faults of a case file. They can name the zones of another case.
    pub(crate) fn load_faults(path: &Path) -> Result<Vec<Fault>, CaseError> {
        let text = read(path)?;
        let case = Self::deserialize_text(&text);
        Ok(case.map_err(|why| CaseError::Text(format!("{}: {why}", path.display())))?.faults)
    }

    /// Returns `false` for a case file that leaves the number of nodes to its default.
    pub(crate) fn sets_node_count(path: &Path) -> bool {
        let text = read(path).ok();
        let given = text.and_then(|text| serde_saphyr::from_str::<Value>(&text).ok());
        given.is_none_or(|given| {
            ["nodes", "layout"].iter().any(|key| !given["shape"][key].is_null())
        })
    }

    /// Returns whether a file has the form in which the simulator saves a deployment.
    pub(crate) fn is_saved_file(path: &Path) -> bool {
        let text = read(path).ok();
        let given = text.and_then(|text| serde_saphyr::from_str::<Value>(&text).ok());
        given.is_some_and(|given| is_saved(&given))
    }

    /// Writes the case to a file in the format that [`load`](Self::load) reads.
    ///
    /// # Errors
    /// Fails if the file cannot be written, or has other contents than a case.
    pub fn save(&self, path: &Path) -> Result<(), CaseError> {
        Self::check_replaceable(path)?;
        fs::write(path, self.text()).map_err(|error| file(path, error))
    }

    /// Fails if a file exists, and has other contents than a case.
    pub(crate) fn check_replaceable(path: &Path) -> Result<(), CaseError> {
        let is_case = |text: &str| Self::deserialize_text(text).is_ok();
        overwrite::check(path, "a case", is_case).map_err(|error| file(path, error))
    }

    /// Serializes the case as YAML.
    pub fn text(&self) -> String {
        serde_saphyr::to_string(self).expect("every case is representable in YAML")
    }

    /// Serializes the case as YAML, without the keys that have their default values.
    pub fn short_text(&self) -> String {
        let base = if self.is_deployment() { Self::deployment() } else { Self::default() };
        let rest = Self { faults: Vec::new(), ..self.clone() };
        let mut keys = difference(&rest.json(), &base.json()).unwrap_or_else(|| json!({}));
        keys["seed"] = self.seed.into();
        if self.is_deployment() {
            keys["shape"]["agents"] = self.shape.agents.into();
            if keys.get("config").is_none() {
                keys["config"] = json!({});
            }
        }
        // JSON would sort the keys of each fault, whose type should come first.
        let faults = BTreeMap::from([("faults", &self.faults)]);
        let parts = [serde_saphyr::to_string(&keys), serde_saphyr::to_string(&faults)];
        let [keys, faults] = parts.map(|text| text.expect("every case is representable in YAML"));
        if self.faults.is_empty() { keys } else { keys + &faults }
    }

    fn json(&self) -> Value {
        serde_json::to_value(self).expect("every case is representable in JSON")
    }

    /// Parses and validates a case from YAML.
    ///
    /// # Errors
    /// Fails if `text` is malformed, or if its values are out of range or inconsistent.
    pub fn parse(text: &str) -> Result<Self, CaseError> {
        Self::parse_as(text, false)
    }

    fn deserialize_text(text: &str) -> Result<Self, String> {
        let options = serde_saphyr::options! { with_snippet: false };
        serde_saphyr::from_str_with_options(text, options).map_err(|error| match first_invalid_key(
            text,
        ) {
            Some(key) => format!("{key}: {}", plain(&error.to_string())),
            None => plain(&error.to_string()),
        })
    }

    fn parse_as(text: &str, is_deployment: bool) -> Result<Self, CaseError> {
        let mut case = Self::deserialize_text(text).map_err(CaseError::Text)?;
        if is_deployment || case.is_deployment() || case.has_topology() {
            case = Self::deployment_from(text).map_err(CaseError::Text)?;
        }
        // In case files of version 0.1.4, `udp` without `init` marks the connections to fixed
        // ports as UDP flows. These files run with the same load and faults over TCP.
        if !case.shape.init && case.shape.tcp {
            case.shape.udp = false;
        }
        case.check().map_err(CaseError::Sense)?;
        Ok(case)
    }

    const fn has_topology(&self) -> bool {
        !self.shape.layout.is_empty() || !self.shape.distances.is_empty()
    }

    /// Parses a well-formed case whose omitted keys have the defaults of a deployment.
    fn deployment_from(text: &str) -> Result<Self, String> {
        let given: Value = serde_saphyr::from_str(text).map_err(|error| error.to_string())?;
        let over = |base: Self| {
            let mut all = base.json();
            merge(&mut all, given.clone());
            serde_json::from_value::<Self>(all).map_err(|error| plain(&error.to_string()))
        };
        let mut case = over(Self::deployment())?;
        case.shape.apply_layout();
        // Up to version 0.1.6, the default was two agents. It still applies to the files that
        // `shrink` wrote then, and to those that need a second agent.
        let shape = &case.shape;
        let needs_two = shape.endpoints > 1 || shape.standby || shape.sticky;
        if shape.layout.is_empty() && (is_saved(&given) || needs_two || case.check().is_err()) {
            case.shape.agents = 2;
        }
        // The file has the last word. A key that contradicts the layout must remain, so that the
        // check reports it.
        over(case)
    }

    /// Sets one value from an assignment with a dotted key, such as `link.loss=0.1`.
    ///
    /// # Errors
    /// Fails if the key is unknown or the value is invalid.
    pub fn set(&mut self, assignment: &str) -> Result<(), CaseError> {
        let wrong = |why: &str| CaseError::Text(format!("{assignment}: {why}"));
        let (name, value) =
            assignment.split_once('=').ok_or_else(|| wrong("expected NAME=VALUE"))?;
        let mut base = self.clone();
        let mut parts: Vec<&str> = name.split('.').collect();
        let config_key = parts.get(2..).unwrap_or_default().join(".");
        let is_config_key = parts[0] == "config" && !config_key.is_empty();
        if is_config_key {
            // The keys of the configuration contain dots, and can be new.
            base.config.get_or_insert_default();
            parts.truncate(2);
        }
        let mut all = base.json();
        let mut place = &mut all;
        for part in parts {
            let child = match part.parse::<usize>() {
                Ok(index) => place.get_mut(index),
                Err(_) => place.get_mut(part),
            };
            place = child.ok_or_else(|| {
                wrong(
                    "unknown key; `pico-sim run --show` prints all keys of a case, and those of the \
                     configuration start with config.server. or config.agent.",
                )
            })?;
        }
        if is_config_key {
            place = &mut place[config_key];
        }
        *place = match serde_json::from_str(value) {
            Ok(value) => value,
            // Accept the YAML flow syntax of case files, such as `[upgrade, events]`.
            Err(_) if value.starts_with(['[', '{']) => serde_saphyr::from_str(value)
                .map_err(|_| wrong("expected a list such as [upgrade, events]"))?,
            Err(_) => value.into(),
        };
        let mut case: Self =
            serde_json::from_value(all).map_err(|error| wrong(&plain(&error.to_string())))?;
        if name.starts_with("shape.layout") {
            case.shape.apply_layout();
        }
        if case.has_topology() {
            case.config.get_or_insert_with(Config::default);
        }
        case.check().map_err(|why| wrong(&why))?;
        *self = case;
        Ok(())
    }

    /// Checks that the values of the case are in range and consistent.
    pub(crate) fn check(&self) -> Result<(), String> {
        let shape = &self.shape;
        let counts = [
            ("nodes", shape.nodes),
            ("workers", usize::from(shape.workers)),
            ("agents", shape.agents),
            ("endpoints", shape.endpoints),
            ("clients", shape.clients),
            ("lanes", shape.lanes),
            ("zones", shape.zones),
        ];
        if !(1..=STREAMS_MAX).contains(&shape.streams) {
            return Err(format!("shape.streams must be 1 to {STREAMS_MAX}, not {}", shape.streams));
        }
        if let Some((name, _)) = counts.iter().find(|(_, count)| *count == 0) {
            return Err(format!("shape.{name} must not be 0"));
        }
        if let Some((name, count)) = counts.iter().find(|(_, count)| *count > HOSTS_MAX) {
            return Err(format!("shape.{name} must be at most {HOSTS_MAX}, not {count}"));
        }
        if shape.name_bytes > NAME_BYTES_MAX {
            let bytes = shape.name_bytes;
            return Err(format!("shape.name-bytes must be at most {NAME_BYTES_MAX}, not {bytes}"));
        }
        // Simulated clients and services pause on purpose, and a shorter timeout would fail their
        // requests. With a longer timeout, a client could give up, at 150 s, before Pico responds.
        if !(Span::secs(30)..=Span::secs(120)).contains(&shape.http_timeout) {
            return Err(format!(
                "shape.http-timeout must be 30s to 2m, not {}",
                shape.http_timeout
            ));
        }
        let spans = [("warm-up", self.warm_up), ("heal", self.heal), ("patience", self.patience)];
        let more = [
            ("shape.drain-delay", shape.drain_delay),
            ("shape.grace-period", shape.grace_period),
            ("shape.retires-late", shape.retires_late),
            ("shape.clock-skew", shape.clock_skew),
            ("load.every", self.load.every),
            ("load.response-time", self.load.response_time.unwrap_or_default()),
        ];
        let distances = shape.distances.iter().map(|one| ("shape.distances.latency", one.latency));
        let mut spans = spans.into_iter().chain(more).chain(distances);
        if let Some((name, span)) = spans.find(|(_, span)| *span > SPAN_MAX) {
            return Err(format!("{name} must be at most {SPAN_MAX}, not {span}"));
        }
        if shape.quota_limits().count() < shape.quotas.len() {
            return Err("shape.quotas has an unknown key; spec/access.md lists the keys".into());
        }
        if shape.udp && !shape.init {
            return Err("shape.udp needs shape.init".into());
        }
        if let Some(key) = shape.conflict_with_init() {
            return Err(format!("shape.init cannot be combined with shape.{key}"));
        }
        if shape.node_added_at > self.heal {
            return Err("shape.node-added-at must not be later than heal".into());
        }
        if shape.acme && shape.nodes > 1 && !shape.keys {
            return Err("shape.acme requires shape.keys in a cluster".into());
        }
        shape.check_layout()?;
        if let Some(config) = &self.config {
            config.check(shape)?;
        }
        let is_steady = self.is_deployment() && !self.load.every.0.is_zero();
        let has_load = is_steady || self.load.requests + self.load.late > 0;
        if self.expect.has_bounds() && (shape.gossip_only || !has_load) {
            return Err("expect needs a load, but the case has no requests".into());
        }
        if self.heal < self.warm_up {
            return Err("heal must not be earlier than warm-up".into());
        }
        for fault in self.faults.iter().filter(|_| !self.has_open_load()) {
            let meant = self.host_count(fault);
            let Some(last) = fault.last_at(meant).filter(|last| *last >= self.heal) else {
                continue;
            };
            let (what, heal) = (describe::fault(fault), self.heal);
            return Err(if fault.at() == Some(last) {
                format!(
                    "a fault must start before heal ({heal}): {what}; move the fault or increase \
                     heal (--for)"
                )
            } else {
                format!(
                    "a fault must start before heal ({heal}), but this fault reaches the last of \
                     {meant} hosts at {last}: {what}; increase heal (--for)"
                )
            });
        }
        let names = self.faults.iter().flat_map(Fault::names);
        match names.into_iter().find(|name| !shape.is_valid_selector(name)) {
            Some(name) => Err(format!(
                "a fault refers to an unknown host or group {name:?}; expected a host such as \
                 node-0 (the last node is node-{}), a group such as nodes or agents, or a zone",
                shape.nodes - 1
            )),
            None => Ok(()),
        }
    }

    /// Returns the number of hosts in the largest group that a fault names.
    pub(crate) fn host_count(&self, fault: &Fault) -> usize {
        let hosts = self.shape.hosts();
        let count =
            |who: &&str| hosts.iter().filter(|host| self.shape.selects(who, **host)).count();
        fault.names().iter().map(count).max().unwrap_or_default()
    }
}

fn file(path: &Path, error: io::Error) -> CaseError {
    CaseError::File { path: path.display().to_string(), error }
}

/// Replaces the terms of Rust and of the YAML parser in an error message with plain words.
fn plain(why: &str) -> String {
    let mut text = String::new();
    let mut words = why.split(' ').peekable();
    while let Some(word) = words.next() {
        let word = match word {
            "struct" => {
                words.next();
                "a mapping"
            }
            "u64" | "u32" | "u16" | "usize" => "whole number",
            "i32" => "number",
            other => other,
        };
        text += if text.is_empty() { "" } else { " " };
        text += word;
    }
    text.replace("invalid whole number", "expected a whole number that is not negative")
        .replace("expected mapping start", "expected a mapping of keys to values")
        .replace(", set DuplicateKeyPolicy in Options if acceptable", "")
}

/// Returns whether a case has the keys that the simulator always writes for a deployment.
fn is_saved(given: &Value) -> bool {
    given.get("seed").is_some() && given.get("config").is_some()
}

fn read(path: &Path) -> Result<String, CaseError> {
    text::read(path, FILE_BYTES_MAX).map_err(|why| file(path, io::Error::other(why)))
}

/// Maximum size of a case file, which is enough for about 10,000 faults.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Returns the key of the first value in `text` that fails to deserialize.
fn first_invalid_key(text: &str) -> Option<String> {
    let all: Value = serde_saphyr::from_str(text).ok()?;
    let usual = serde_json::to_value(Case::default()).ok()?;
    for (name, value) in all.as_object()? {
        let fits = |value: &Value| {
            let mut case = usual.clone();
            case.as_object_mut().is_some_and(|case| {
                case.insert(name.clone(), value.clone());
                true
            }) && serde_json::from_value::<Case>(case).is_ok()
        };
        if fits(value) {
            continue;
        }
        let parts: Vec<(String, Value)> = match value {
            Value::Array(items) => items
                .iter()
                .enumerate()
                .map(|(at, item)| (format!("{name}[{at}]"), Value::Array(vec![item.clone()])))
                .collect(),
            Value::Object(fields) => fields
                .iter()
                .map(|(key, field)| {
                    let one = [(key.clone(), field.clone())].into_iter().collect();
                    (format!("{name}.{key}"), Value::Object(one))
                })
                .collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
        };
        let part = parts.into_iter().find(|(_, part)| !fits(part)).map(|(part, _)| part);
        return Some(part.unwrap_or_else(|| name.clone()));
    }
    None
}

/// The upper limit for the phase lengths and delays of a case. A fault's duration may exceed it,
/// which makes the fault effectively permanent.
const SPAN_MAX: Span = Span::secs(30 * 24 * 3_600);
/// The maximum number of hosts per role. Each host needs its own address in the role's subnet.
const HOSTS_MAX: usize = 60_000;
/// The maximum stream limit. The initial windows of all streams must fit in a tunnel's window.
const STREAMS_MAX: usize = 1_024;
/// The maximum length of a node name, in bytes. Endpoint names may be twice as long.
const NAME_BYTES_MAX: usize = 64;
