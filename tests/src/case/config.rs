//! The configuration of a deployment's servers and agents, which the production loaders read.

use super::{Case, CaseError, Shape, Span};
use pico_io::config::in_memory::{self, FileKeys, LoadedAgent, LoadedServer};
use pico_io::config::{AGENT_KEYS, Refusal, SERVER_KEYS};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;

/// The keys of `pico server` and `pico agent` that a case sets, by their dotted names. All other
/// keys have their production defaults.
///
/// None of these keys is secret, and none names a file or an address.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The keys of all nodes.
    #[serde(deserialize_with = "dotted_keys")]
    pub server: BTreeMap<String, Value>,
    /// The keys of all agents.
    #[serde(deserialize_with = "dotted_keys")]
    pub agent: BTreeMap<String, Value>,
    /// The keys that replace those of `server` on a node once it restarts.
    #[serde(deserialize_with = "dotted_keys")]
    pub rollout: BTreeMap<String, Value>,
}

/// Reads keys that are dotted, or nested as in a configuration file.
fn dotted_keys<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, Value>, D::Error> {
    let mut pending = Vec::from_iter(BTreeMap::<String, Value>::deserialize(from)?);
    let mut keys = BTreeMap::new();
    while let Some((key, value)) = pending.pop() {
        if let Value::Object(nested) = value {
            pending
                .extend(nested.into_iter().map(|(name, value)| (format!("{key}.{name}"), value)));
        } else {
            keys.insert(key, value);
        }
    }
    Ok(keys)
}

/// What the simulator does with the keys of a configuration file.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct KeyReport {
    /// The keys whose values apply.
    pub simulated: Vec<String>,
    /// The keys for which the simulator has its own addresses, names, keys and certificates.
    pub replaced: Vec<String>,
    /// The keys that have no effect.
    pub ignored: Vec<String>,
}

/// How the simulator treats the keys of one program. A pattern is a key, or the start of several
/// keys with a final `*`.
struct Treatment {
    simulated: &'static [&'static str],
    replaced: &'static [&'static str],
}

const SERVER: Treatment = Treatment {
    simulated: &[
        "cluster.join-timeout",
        "cluster.shortcut-requests",
        "drain-delay",
        "grace-period",
        "history.retention",
        "memory-limit",
        "proxy.half-close",
        "proxy.limit.*",
        "proxy.quota.endpoint.*",
        "proxy.timeout.*",
        "upstream.heartbeat",
        "upstream.limit.*",
        "upstream.quota.endpoint.*",
        "upstream.rebalance.*",
        "upstream.timeout.*",
        "workers",
    ],
    replaced: &[
        "acme.domains",
        "admin.bind-addr",
        "cluster.insecure",
        "cluster.join",
        "cluster.keys*",
        "cluster.name",
        "cluster.node-id",
        "gossip.*",
        "proxy.agents",
        "proxy.bind-addr",
        "proxy.tls.cert",
        "proxy.tls.key",
        "state-dir",
        "upstream.bind-addr",
        "upstream.tls.acme",
        "upstream.tls.cert",
        "upstream.tls.key",
    ],
};

const AGENT: Treatment = Treatment {
    simulated: &[
        "connect.heartbeat",
        "connect.limit.*",
        "connect.timeout",
        "connect.tunnels",
        "connect.write-timeout",
        "grace-period",
        "memory-limit",
        "service.health-check*",
        "service.keep-alive",
        "service.resume-for",
        "service.retry-for",
        "service.timeout.*",
    ],
    replaced: &["connect.url", "connect.tls.root-cas", "connect.tls.server-name", "listeners"],
};

impl Treatment {
    fn is_simulated(&self, key: &str) -> bool {
        matches(self.simulated, key)
    }

    /// Stores the simulated keys of a file that the case does not set, and reports on all its keys.
    fn import(&self, file: FileKeys, values: &mut BTreeMap<String, Value>) -> KeyReport {
        for (key, text) in file.values {
            values.entry(key).or_insert(text.into());
        }
        let simulated = assignments(values);
        let (replaced, ignored) =
            file.other_keys.into_iter().partition(|key| matches(self.replaced, key));
        KeyReport { simulated, replaced, ignored }
    }

    /// Returns the keys and their values as a flag would give them.
    fn flags(&self, values: &BTreeMap<String, Value>) -> Result<Vec<(String, String)>, Refusal> {
        let flag = |(key, value): (&String, &Value)| {
            if !self.is_simulated(key) {
                let known = self.simulated.join(", ");
                return Err(Refusal(format!(
                    "{key} is misspelled or cannot be simulated; expected one of {known}"
                )));
            }
            Ok((key.clone(), flag_text(value)))
        };
        values.iter().map(flag).collect()
    }
}

fn flag_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Formats each key as `key=value`.
pub(crate) fn assignments(values: &BTreeMap<String, Value>) -> Vec<String> {
    values.iter().map(|(key, value)| format!("{key}={}", flag_text(value))).collect()
}

fn matches(patterns: &[&str], key: &str) -> bool {
    let matches = |pattern: &&str| {
        pattern.strip_suffix('*').map_or(*pattern == key, |start| key.starts_with(start))
    };
    patterns.iter().any(matches)
}

impl Config {
    /// Loads the configuration of one node. Each result has its own memory budget.
    pub(crate) fn load_server(&self) -> Result<LoadedServer, Refusal> {
        in_memory::server_with(&SERVER.flags(&self.server)?)
    }

    /// Loads the configuration of one agent, with one listener.
    pub(crate) fn load_agent(&self) -> Result<LoadedAgent, Refusal> {
        in_memory::agent_with(&AGENT.flags(&self.agent)?)
    }

    /// Returns the configuration of a node that has restarted.
    pub(crate) fn rolled_out(&self) -> Self {
        let mut config = self.clone();
        config.server.extend(self.rollout.clone());
        config
    }

    /// Returns `shape` with the values of these keys in place of its own.
    pub(crate) fn apply_to(&self, shape: &Shape) -> Shape {
        let mut shape = shape.clone();
        let server = self.load_server().expect("the case is valid").config;
        let agent = self.load_agent().expect("the case is valid").options;
        let has = |key| self.server.contains_key(key);
        if has("workers") {
            shape.workers = server.workers;
        }
        if has("drain-delay") {
            shape.drain_delay = Span(server.drain_delay);
        }
        if has("grace-period") {
            shape.grace_period = Span(server.grace_period);
        }
        if has("cluster.shortcut-requests") {
            shape.shortcut_requests = server.shortcut_requests;
        }
        if self.agent.contains_key("connect.tunnels") {
            shape.tunnels = agent.tunnels;
        }
        if self.agent.contains_key("service.retry-for") {
            shape.retry_for = Span(agent.listeners[0].retry_for);
        }
        shape
    }

    /// Checks the values, and that no key of `shape` sets the same thing.
    pub(super) fn check(&self, shape: &Shape) -> Result<(), String> {
        self.load_server().map_err(|why| format!("config.server: {why}"))?;
        self.load_agent().map_err(|why| format!("config.agent: {why}"))?;
        self.rolled_out().load_server().map_err(|why| format!("config.rollout: {why}"))?;
        let usual = Shape::default();
        let server = |key| self.server.contains_key(key);
        let agent = |key| self.agent.contains_key(key);
        let conflicts = [
            ("init", shape.init),
            ("gossip-only", shape.gossip_only),
            ("http-timeout", shape.http_timeout != usual.http_timeout),
            ("streams", shape.streams != usual.streams),
            ("window-bytes", shape.window_bytes != usual.window_bytes),
            ("outbox-bytes", shape.outbox_bytes != usual.outbox_bytes),
            ("memory-limit", shape.memory_limit != usual.memory_limit),
            ("connections", shape.connections != usual.connections),
            ("quotas", !shape.quotas.is_empty()),
        ];
        if let Some((key, _)) = conflicts.iter().find(|(_, is_set)| *is_set) {
            return Err(format!(
                "shape.{key}, which a seed or a scenario can also set, cannot be combined with a \
                 configuration or a layout"
            ));
        }
        let duplicates = [
            ("workers", shape.workers != usual.workers && server("workers")),
            ("drain-delay", shape.drain_delay != usual.drain_delay && server("drain-delay")),
            ("grace-period", shape.grace_period != usual.grace_period && server("grace-period")),
            (
                "shortcut-requests",
                shape.shortcut_requests != usual.shortcut_requests
                    && server("cluster.shortcut-requests"),
            ),
            ("tunnels", shape.tunnels != usual.tunnels && agent("connect.tunnels")),
            ("retry-for", shape.retry_for != usual.retry_for && agent("service.retry-for")),
            ("health-checks", shape.health_checks && agent("service.health-check")),
        ];
        match duplicates.iter().find(|(_, is_set)| *is_set) {
            Some((key, _)) => Err(format!(
                "the configuration overrides shape.{key}; set the key of config.server or \
                 config.agent instead"
            )),
            None => Ok(()),
        }
    }
}

impl Case {
    /// Returns the option that takes the file at `path`, if it is a configuration file.
    pub(super) fn option_for_config(path: &Path) -> Option<&'static str> {
        let is_server = SERVER_KEYS.read_file(path, |_| false).is_ok();
        let is_agent = || AGENT_KEYS.read_file(path, |_| false).is_ok();
        is_server.then_some("--config").or_else(|| is_agent().then_some("--agent-config"))
    }

    /// Adds the keys of a configuration file of `pico server`. Opens no other file.
    pub fn import_server_config(&mut self, path: &Path) -> Result<KeyReport, CaseError> {
        let file = SERVER_KEYS.read_file(path, |key| SERVER.is_simulated(key));
        let file = file.map_err(|why| refused(path, "--config", why))?;
        let has = |patterns: &[&str]| file.other_keys.iter().any(|key| matches(patterns, key));
        self.shape.tls |= has(&["proxy.tls.cert", "upstream.tls.cert", "acme.domains"]);
        self.shape.keys |= has(&["cluster.keys*"]);
        self.shape.disk |= has(&["state-dir"]);
        Ok(SERVER.import(file, &mut self.config.get_or_insert_default().server))
    }

    /// Adds the keys of a configuration file of `pico agent`, including those of its first listener.
    /// Opens no other file.
    pub fn import_agent_config(&mut self, path: &Path) -> Result<KeyReport, CaseError> {
        let file = AGENT_KEYS.read_file(path, |key| AGENT.is_simulated(key));
        let file = file.map_err(|why| refused(path, "--agent-config", why))?;
        Ok(AGENT.import(file, &mut self.config.get_or_insert_default().agent))
    }

    /// Returns the shape with the values of the configuration in place of its own.
    pub(crate) fn configured_shape(&self) -> Shape {
        self.config.as_ref().map_or_else(|| self.shape.clone(), |keys| keys.apply_to(&self.shape))
    }
}

/// Returns the error of a file that was passed with `option`, which may be the wrong one.
fn refused(path: &Path, option: &str, why: Refusal) -> CaseError {
    let name = path.display();
    CaseError::Text(match Case::option_for_config(path) {
        Some(other) if other != option => format!("{name}: pass this file with {other}"),
        None if Case::load_as(path, true).is_ok() => {
            format!("{name}: this is a case file; pass it without {option}")
        }
        Some(_) | None => why.0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pattern_matches_a_key_and_no_simulated_key_is_secret() {
        let server: Vec<_> = SERVER_KEYS.names().collect();
        let agent: Vec<_> = AGENT_KEYS.names().chain(["listeners"]).collect();
        for (treatment, names) in [(SERVER, &server), (AGENT, &agent)] {
            for pattern in treatment.simulated.iter().chain(treatment.replaced) {
                assert!(names.iter().any(|key| matches(&[pattern], key)), "{pattern}");
            }
            for key in names.iter().filter(|key| treatment.is_simulated(key)) {
                assert!(!SERVER_KEYS.is_secret(key) && !AGENT_KEYS.is_secret(key), "{key}");
            }
        }
    }
}
