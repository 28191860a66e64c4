//! The command-line options that select and modify a case.

use super::CommandError;
use crate::case::{Case, Expect, Span, Swarm};
use crate::scenario::{self, Scenario};
use clap::Args;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// The options that select a case by seed or scenario and modify it.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct Choice {
    /// The seed for all random choices; overrides the seed of a scenario
    #[arg(long, allow_negative_numbers = true)]
    pub(super) seed: Option<u64>,
    #[command(flatten)]
    pub(super) options: CaseOptions,
}

/// The case options other than the seed.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct CaseOptions {
    /// A scenario name or a case file [default: generate the case from the seed]
    #[arg(long, value_name = "NAME|FILE")]
    pub(super) scenario: Option<PathBuf>,
    /// The number of nodes [default: the scenario's, or 1 to 16 depending on the seed]
    #[arg(long)]
    nodes: Option<usize>,
    /// Simulate only gossip, without agents or clients
    #[arg(long)]
    gossip: bool,
    /// Use TLS for clients, agents and operators [default: depends on the scenario or seed]
    #[arg(long)]
    tls: bool,
    /// Read and write in the production driver's order [default: depends on the scenario or seed]
    #[arg(long)]
    production_order: bool,
    /// The duration of the fault phase; a fixed-rate load is scaled to match
    #[arg(long = "for", value_name = "SPAN")]
    lasts: Option<Span>,
    /// The faults to inject: off, swarm (generated from the seed), or those of a case file
    #[arg(long, value_name = "off|swarm|FILE")]
    faults: Option<PathBuf>,
    /// Override one value of the case, such as link.loss=0.1
    #[arg(long = "set", value_name = "NAME=VALUE")]
    sets: Vec<String>,
}

/// The options that select a case by file, seed or scenario.
#[derive(Args, Clone, Debug)]
pub(super) struct CaseSource {
    /// A case file
    file: Option<PathBuf>,
    #[command(flatten)]
    choice: Choice,
}

impl CaseSource {
    /// Returns the selected case and the command-line arguments that reproduce it.
    pub(super) fn case(&self) -> Result<(Case, String), CommandError> {
        let mut choice = self.choice.clone();
        if let Some(file) = &self.file {
            if choice.options.scenario.is_some() {
                return Err(CommandError::Usage(
                    "specify either a case file or --scenario, not both".into(),
                ));
            }
            // Prefix a bare file name with `./` so that it is not taken for a scenario name.
            choice.options.scenario = Some(if file.components().count() == 1 {
                Path::new(".").join(file)
            } else {
                file.clone()
            });
        }
        if choice.seed.is_none() && choice.options.scenario.is_none() {
            return Err(CommandError::Usage(
                "no case selected: expected a case file, --seed or --scenario".into(),
            ));
        }
        Ok((choice.case()?, choice.args()))
    }
}

impl Choice {
    /// Builds the selected case.
    pub(super) fn case(&self) -> Result<Case, CommandError> {
        self.options.case(self.seed)
    }

    /// Returns the command-line arguments that reproduce the case.
    pub(super) fn args(&self) -> String {
        let seed = self.seed.map(|seed| format!(" --seed {seed}")).unwrap_or_default();
        format!("{seed}{}", self.options.args()).trim_start().to_owned()
    }
}

impl CaseOptions {
    /// Builds the case for `seed` and applies the options to it.
    pub(super) fn case(&self, seed: Option<u64>) -> Result<Case, CommandError> {
        let off = self.faults.as_deref().is_some_and(|faults| faults == "off");
        let mut swarm = if off { Swarm::without_faults() } else { Swarm::with_faults() };
        swarm.nodes = self.nodes;
        swarm.most.gossip_only = self.gossip;
        swarm.most.production_order = self.production_order;
        let scenario = self.scenario.as_deref().map(scenario::find).transpose()?;
        let usual = scenario.as_ref().map_or(swarm.heal, |case| case.heal);
        // Set `heal` first, so that generated faults fit into the requested duration.
        swarm.heal = self.lasts.unwrap_or(usual);
        let mut case = scenario.unwrap_or_else(|| Case::swarm(seed.unwrap_or_default(), &swarm));
        case.seed = seed.unwrap_or(case.seed);
        if self.drops_expectations(seed) {
            case.expect = Expect::default();
        }
        if let Some(nodes) = self.nodes {
            case.set(&format!("shape.nodes={nodes}"))?;
        }
        case.shape.gossip_only |= self.gossip;
        case.shape.production_order |= self.production_order;
        if self.tls && !case.shape.tls {
            case.shape.tls = true;
            if self.scenario.is_none() && !off {
                // Regenerate the faults so that they include TLS faults.
                case.draw_faults(&swarm);
            }
        }
        if let Some(Span(lasts)) = self.lasts {
            if !case.load.every.0.is_zero() {
                let (old, new) = (usual.0.as_millis().max(1), lasts.as_millis());
                let requests = u128::from(case.load.requests) * new / old;
                case.load.requests = u64::try_from(requests).unwrap_or(u64::MAX).max(1);
            }
            case.set(&format!("heal={}", Span(lasts)))?;
        }
        match self.faults.as_deref() {
            None => {}
            Some(name) if name == "off" => case.faults.clear(),
            Some(name) if name == "swarm" => {
                // Generate the faults from the seed. A generated case gets the faults that it
                // already has, unless an option changed its topology.
                case.draw_faults(&swarm);
            }
            Some(file) => case.faults = Case::load(file)?.faults,
        }
        for assignment in &self.sets {
            case.set(assignment)?;
        }
        // Validate again: faults from a file, or generated for another topology, may not fit.
        Ok(Case::parse(&case.text())?)
    }

    /// Returns whether the options change a built-in scenario, whose expectations then do not apply.
    pub(super) fn drops_expectations(&self, seed: Option<u64>) -> bool {
        let built_in = self.scenario.as_deref().and_then(scenario::built_in);
        let sets_case = self.sets.iter().any(|assignment| !assignment.starts_with("expect"));
        let has_flag = self.gossip || self.tls || self.production_order;
        let has_value = self.nodes.is_some() || self.lasts.is_some() || self.faults.is_some();
        built_in.map(Scenario::case).is_some_and(|case| {
            let has_seed = seed.is_some_and(|seed| seed != case.seed);
            case.expect.has_bounds() && (sets_case || has_flag || has_value || has_seed)
        })
    }

    /// Returns these options as command-line arguments, each preceded by a space.
    pub(super) fn args(&self) -> String {
        let mut args = Vec::new();
        let put = |args: &mut Vec<String>, flag: &str, value: &OsStr| {
            args.push(format!(" --{flag} {}", quoted(&value.to_string_lossy())));
        };
        if let Some(scenario) = &self.scenario {
            put(&mut args, "scenario", scenario.as_os_str());
        }
        if let Some(nodes) = self.nodes {
            put(&mut args, "nodes", nodes.to_string().as_ref());
        }
        if self.gossip {
            args.push(" --gossip".to_owned());
        }
        if self.tls {
            args.push(" --tls".to_owned());
        }
        if self.production_order {
            args.push(" --production-order".to_owned());
        }
        if let Some(lasts) = self.lasts {
            put(&mut args, "for", lasts.to_string().as_ref());
        }
        if let Some(faults) = &self.faults {
            put(&mut args, "faults", faults.as_os_str());
        }
        for assignment in &self.sets {
            put(&mut args, "set", assignment.as_ref());
        }
        args.concat()
    }
}

/// Quotes `word` as a single shell argument, if necessary.
pub(super) fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./=:,+@%".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_options_are_quoted_for_the_shell() {
        let options = CaseOptions {
            scenario: Some("my case.yaml".into()),
            lasts: Some(Span::secs(90)),
            sets: vec!["load.kinds=[\"upgrade\"]".into()],
            ..CaseOptions::default()
        };
        let args = Choice { seed: Some(7), options }.args();
        let expected = "--seed 7 --scenario 'my case.yaml' --for '1m 30s' \
                        --set 'load.kinds=[\"upgrade\"]'";
        assert_eq!(args, expected);
    }
}
