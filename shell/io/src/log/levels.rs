//! Logging configuration: levels and format.

use crate::parse::suggest::{nearest, parse_keyword};
use strum::IntoStaticStr;

/// Logging configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Logs {
    /// The minimum level to log for each component.
    pub levels: Levels,
    /// The output format.
    pub format: Format,
}

/// A default log level with optional overrides per component.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Levels {
    default: Level,
    by_component: [Option<Level>; Part::ALL.len()],
}

/// A log level, ordered from least to most verbose.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Level {
    /// Disables logging.
    Off,
    /// Problems that need an operator's attention.
    Error,
    /// Problems that may need an operator's attention.
    Warn,
    /// Normal events, including every request.
    #[default]
    Info,
    /// Details for developers.
    Debug,
}

/// A log component: a category of events that can have its own log level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(alias("Component", "LogTarget"))]
pub enum Part {
    /// One event per request.
    Request,
    /// Agent tunnels, as logged by a node.
    Upstream,
    /// Other nodes and the links to them.
    Cluster,
    /// An agent's own tunnels, as logged by the agent.
    Tunnel,
    /// The service behind an agent.
    Service,
    /// Process lifecycle events, such as listening on ports and draining.
    Process,
}

/// The log output format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Format {
    /// Text on a terminal, JSON otherwise.
    #[default]
    Auto,
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl Logs {
    /// Returns a configuration that logs only errors, as text.
    pub fn quiet() -> Self {
        Self { levels: Levels::from(Level::Error), format: Format::Text }
    }
}

impl Levels {
    /// Returns the log level of a component.
    pub fn of(&self, part: Part) -> Level {
        self.by_component.get(part as usize).copied().flatten().unwrap_or(self.default)
    }

    /// Returns the default log level, which applies to events without a component.
    pub fn rest(&self) -> Level {
        self.default
    }

    /// Turns off logging for the given components.
    pub fn silence(&mut self, parts: &[Part]) {
        for part in parts {
            if let Some(level) = self.by_component.get_mut(*part as usize) {
                *level = Some(Level::Off);
            }
        }
    }

    /// Parses a level specification such as `info` or `warn,request=off,process=debug`. Only the
    /// components in `parts` are accepted.
    pub(crate) fn parse(text: &str, parts: &[Part]) -> Result<Self, String> {
        let wrong = || {
            format!(
                "expected {LEVELS}, optionally followed by COMPONENT=LEVEL as in \
                 warn,process=debug, not {text:?}"
            )
        };
        let mut words = text.split(',').map(str::trim);
        let all = words.next().and_then(Level::parse).ok_or_else(wrong)?;
        let mut levels = Self::from(all);
        for word in words {
            let (name, level) = word.split_once('=').ok_or_else(wrong)?;
            let Some(part) =
                parts.iter().copied().find(|part| part.name().eq_ignore_ascii_case(name))
            else {
                return Err(unknown_component(name, parts));
            };
            if let Some(cell) = levels.by_component.get_mut(part as usize) {
                *cell = Some(Level::parse(level).ok_or_else(wrong)?);
            }
        }
        Ok(levels)
    }
}

impl From<Level> for Levels {
    fn from(default: Level) -> Self {
        Self { default, by_component: [None; Part::ALL.len()] }
    }
}

impl Level {
    /// All log levels.
    pub const ALL: [Self; 5] = [Self::Off, Self::Error, Self::Warn, Self::Info, Self::Debug];

    /// Returns the level's name in the configuration.
    pub fn name(self) -> &'static str {
        self.into()
    }

    fn parse(text: &str) -> Option<Self> {
        let text = if text.eq_ignore_ascii_case("warning") { "warn" } else { text };
        Self::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(text))
    }
}

impl Part {
    /// All log components.
    pub const ALL: [Self; 6] =
        [Self::Request, Self::Upstream, Self::Cluster, Self::Tunnel, Self::Service, Self::Process];

    /// Returns the component's name, used in the configuration and as the `target` of its events.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Upstream => "upstream",
            Self::Cluster => "cluster",
            Self::Tunnel => "tunnel",
            Self::Service => "service",
            Self::Process => "process",
        }
    }
}

impl Format {
    /// Parses `auto`, `text` or `json`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        parse_keyword(text, &[("auto", Self::Auto), ("text", Self::Text), ("json", Self::Json)])
    }
}

/// Returns the error message for an unknown log component, suggesting the closest valid name.
fn unknown_component(name: &str, parts: &[Part]) -> String {
    let names: Vec<&str> = parts.iter().copied().map(Part::name).collect();
    let suggestion = match nearest(name, names.iter().copied()) {
        Some(near) => format!("; did you mean {near}?"),
        None => String::new(),
    };
    format!("expected one of the components {}, not {name:?}{suggestion}", names.join(", "))
}

const LEVELS: &str = "off, error, warn, info or debug";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_component_can_have_its_own_log_level() {
        let parse = |text| Levels::parse(text, &Part::ALL);
        let levels = parse("warn,request=off, cluster=debug").unwrap();
        assert_eq!(levels.of(Part::Request), Level::Off);
        assert_eq!(levels.of(Part::Cluster), Level::Debug);
        assert_eq!(levels.of(Part::Upstream), Level::Warn);
        assert_eq!(levels.rest(), Level::Warn);
        for wrong in ["", "loud", "info,", "info,request", "info,requests=off", "request=off"] {
            assert!(parse(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn unknown_log_component_error_suggests_the_closest_name() {
        let error = |text| Levels::parse(text, &[Part::Request, Part::Tunnel]).unwrap_err();
        let expected = "expected one of the components request, tunnel, not ";
        assert_eq!(error("info,tunel=off"), format!("{expected}\"tunel\"; did you mean tunnel?"));
        assert_eq!(error("info,cluster=off"), format!("{expected}\"cluster\""));
    }
}
