//! Finds the paths that a rule lists as public, but that are still closed to some clients.

use super::audience::{Audience, Requirement, Source};
use super::{EffectiveRule, PathPattern, Rule};
use crate::basics::prelude::*;

/// A key whose paths are not all public.
#[derive(Debug)]
pub struct RestrictedPaths {
    /// The stable code of the warning.
    pub code: &'static str,
    /// The first restricted path, the cause and the remedy.
    pub message: String,
}

impl RestrictedPaths {
    /// Checks the `public-paths` and the `open-paths` of `rule` against all rules of its endpoint.
    pub fn find(rule: &Rule, all: &EffectiveRule<'_>, requires_tokens: bool) -> Vec<Self> {
        if rule.public_paths.is_empty() {
            return Vec::new();
        }
        let audience = all.audience(true, requires_tokens.then_some(Source::Other("proxy.auth")));
        let public = rule.only_public_paths().find_map(|path| explain(rule, &audience, path));
        let open = rule.open_paths.iter().find_map(|path| explain(rule, &audience, path));
        let public = public.map(|message| Self { code: "public_paths_restricted", message });
        let open = open.map(|message| Self { code: "open_paths_restricted", message });
        public.into_iter().chain(open).collect()
    }
}

fn explain(rule: &Rule, audience: &Audience<'_>, path: &PathPattern) -> Option<String> {
    let gate = audience.gate_at(path)?;
    let path = path.to_text();
    let (name, is_own) = match gate.source {
        Source::FileRule(other) | Source::ManagedRule(other) => {
            let is_own = other.endpoint == rule.endpoint && other.networks == rule.networks;
            (format!("the rule for {}", other.endpoint.as_str()), is_own)
        }
        Source::Other(name) => (name.into(), false),
    };
    let cause = match (gate.requirement, is_own) {
        (Requirement::Networks(_), true) => format!(
            "public-paths does not lift networks; to admit any address, use --open-paths '{}' \
             (the key open-paths) instead",
            flag_value(&rule.public_paths)
        ),
        (Requirement::Networks(_), false) => format!(
            "{name} allows only some networks; add the path to its open-paths, or stop inheriting it"
        ),
        (Requirement::Paths(_), _) => "the key paths does not allow it".into(),
        _ => format!("{name} requires credentials"),
    };
    Some(format!("the path {path} is not public, because {cause}"))
}

/// Formats paths for use between single quotes in a shell.
fn flag_value(paths: &[PathPattern]) -> String {
    let texts: Vec<_> = paths.iter().map(PathPattern::to_text).collect();
    texts.join(",").replace('\'', "%27")
}
