//! The command-line options that select and modify a case.

use super::{CommandError, Context};
use crate::case::{Case, Expect, KeyReport, Sessions, Span, StandardFailure, Swarm, assignments};
use crate::scenario::{self, Scenario};
use clap::Args;
use core::ops::Range;
use serde_json::json;
use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// The key of the configuration that a node gets when it restarts.
const ROLLOUT: &str = "config.rollout";

/// How the simulator treats the keys of each configuration file.
type KeyReports<'a> = Vec<(&'a Path, KeyReport)>;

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
#[expect(clippy::struct_excessive_bools, reason = "each bool is a command-line flag")]
pub(super) struct CaseOptions {
    /// A case file
    #[arg(conflicts_with = "scenario")]
    file: Option<PathBuf>,
    /// A configuration file of pico server. No file or address that it names is used
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// A configuration file of pico agent
    #[arg(long, value_name = "FILE")]
    agent_config: Option<PathBuf>,
    /// Replace the faults with a standard failure
    #[arg(long, value_name = "NAME", conflicts_with_all = ["faults", "lasts"])]
    pub(super) failure: Option<StandardFailure>,
    /// Replace the load with connections that stay open until the faults have ended
    #[arg(long, value_name = "KIND")]
    pub(super) sessions: Option<Sessions>,
    /// Use the defaults of a deployment and the production timeouts, as --config does
    #[arg(long)]
    pub(super) deployment: bool,
    /// A scenario name or a case file [default: generate the case from the seed]
    #[arg(long, value_name = "NAME|FILE")]
    scenario: Option<PathBuf>,
    /// The number of nodes [default: the case's; 3 for a cluster's --config; 1 to 16 for a bare seed]
    #[arg(long)]
    nodes: Option<usize>,
    /// The number of agents [default: the case's; 1 for a deployment]
    #[arg(long, conflicts_with = "gossip")]
    agents: Option<usize>,
    /// Simulate only gossip, without agents or clients
    #[arg(long, help_heading = "Options for developers")]
    gossip: bool,
    /// Use TLS for clients, agents and operators [default: depends on the scenario or seed]
    #[arg(long)]
    tls: bool,
    /// Read and write in the production driver's order [default: depends on the scenario or seed]
    #[arg(long, help_heading = "Options for developers")]
    production_order: bool,
    /// The duration of the fault phase; a fixed-rate load is scaled to match
    #[arg(long = "for", value_name = "SPAN")]
    lasts: Option<Span>,
    /// The faults to inject: off, swarm (generated from the seed), or those of a case file
    #[arg(long, value_name = "off|swarm|FILE")]
    faults: Option<PathBuf>,
    /// Override one value of the case, such as link.loss=0.1 or
    /// config.server.upstream.heartbeat=2s
    #[arg(long = "set", value_name = "NAME=VALUE")]
    sets: Vec<String>,
}

impl Choice {
    /// Builds the selected case, and reports how its configuration files are used.
    pub(super) fn case(&self, context: &Context) -> Result<Case, CommandError> {
        let options = &self.options;
        if self.seed.is_none() && options.source().is_none() && !options.is_deployment() {
            return Err(CommandError::Usage(
                "no case selected: expected a case file, --config, --seed or --scenario".into(),
            ));
        }
        let case = options.case(self.seed)?;
        options.check_rollout(&case)?;
        options.print_key_reports(&case, context)?;
        Ok(case)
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
        let (scenario, _) = self.base_case()?;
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
        if let Some(agents) = self.agents {
            case.set(&format!("shape.agents={agents}"))?;
        }
        case.shape.gossip_only |= self.gossip;
        case.shape.production_order |= self.production_order;
        if self.tls && !case.shape.tls {
            case.shape.tls = true;
            if self.source().is_none() && !self.is_deployment() && !off {
                // Regenerate the faults so that they include TLS faults.
                case.draw_faults(&swarm);
            }
        }
        if let Some(Span(lasts)) = self.lasts {
            if !case.load.every.0.is_zero() && case.load.requests > 0 {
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
            Some(file) => case.faults = Case::load_faults(file)?,
        }
        for assignment in &self.sets {
            case.set(assignment)?;
        }
        self.check_effects(&case).map_err(CommandError::Usage)?;
        if let Some(failure) = self.failure {
            failure.apply(&mut case);
        }
        if let Some(sessions) = self.sessions {
            sessions.apply(&mut case);
        }
        case.fill_load();
        case.check_deployment_load().map_err(CommandError::Usage)?;
        // Validate again: faults from a file, or generated for another topology, may not fit.
        Ok(Case::parse(&case.text())?)
    }

    /// Checks that each setting of the user has an effect. The keys of a generated case or a built-in
    /// scenario are not the user's, and a saved one must stay readable.
    fn check_effects(&self, case: &Case) -> Result<(), String> {
        let is_set = |key: &str| {
            let mut rests = self.sets.iter().filter_map(|assignment| assignment.strip_prefix(key));
            rests.any(|rest| rest.starts_with(['=', '.']))
        };
        let file = self.source().filter(|name| scenario::built_in(name).is_none());
        let is_handwritten = file.is_some_and(|file| !Case::is_saved_file(&file));
        let is_own = |key: &str| is_set(key) || is_handwritten && case.is_deployment();
        if let Some((key, needs)) = case.ineffective_keys().find(|(key, _)| is_own(key)) {
            return Err(format!("{key} has no effect, because it needs {needs}"));
        }
        let keys = ["faults", "heal", "load.requests", "load.only"];
        let replaced = keys.into_iter().find(|key| is_set(key)).or(self.lasts.map(|_| "--for"));
        match replaced.filter(|_| self.failure.is_some()) {
            Some(key) => Err(format!(
                "{key} has no effect, because a standard failure determines the faults and the \
                 duration of the load"
            )),
            None => Ok(()),
        }
    }

    /// Checks that a node can restart, if `--set` changes the configuration of restarted nodes.
    pub(super) fn check_rollout(&self, case: &Case) -> Result<(), CommandError> {
        let can_restart = match self.failure {
            Some(failure) => failure.can_restart_node(),
            None => self.generates_faults() || case.can_restart_node(),
        };
        if can_restart || !self.sets.iter().any(|assignment| assignment.starts_with(ROLLOUT)) {
            return Ok(());
        }
        Err(CommandError::Usage(format!(
            "{ROLLOUT} has no effect, because no node restarts; try --failure rolling-restart"
        )))
    }

    /// Returns whether each seed has other faults, which the user has not written.
    pub(super) fn generates_faults(&self) -> bool {
        self.faults.as_deref().is_some_and(|faults| faults == "swarm")
    }

    /// Returns the scenario or the case file.
    fn source(&self) -> Option<PathBuf> {
        // Prefix a bare file name with `./` so that it is not taken for a scenario name.
        let file = self.file.as_ref().map(|file| {
            if file.components().count() == 1 { Path::new(".").join(file) } else { file.clone() }
        });
        file.or_else(|| self.scenario.clone())
    }

    const fn is_deployment(&self) -> bool {
        self.deployment
            || self.failure.is_some()
            || self.sessions.is_some()
            || self.config.is_some()
            || self.agent_config.is_some()
    }

    /// Returns the case of the files or the scenario, if there is one, and the use of each
    /// configuration file.
    fn base_case(&self) -> Result<(Option<Case>, KeyReports<'_>), CommandError> {
        let name = self.file.as_deref().filter(|file| !file.exists());
        if let Some(Scenario { name, .. }) = name.and_then(scenario::built_in) {
            let why = format!("there is no file {name}; for the scenario, use --scenario {name}");
            return Err(CommandError::Usage(why));
        }
        let source = self.source();
        let mut case = match &source {
            Some(name) => scenario::find_as(name, self.is_deployment())?,
            None if self.is_deployment() => Case::deployment(),
            None => return Ok((None, Vec::new())),
        };
        let mut reports = Vec::new();
        if let Some(path) = &self.config {
            let report = case.import_server_config(path)?;
            let has_size = source.as_deref().is_some_and(Case::sets_node_count);
            if !has_size && !report.replaced.iter().any(|key| key == "cluster.join") {
                case.shape.nodes = 1;
            }
            reports.push((&**path, report));
        }
        if let Some(path) = &self.agent_config {
            reports.push((&**path, case.import_agent_config(path)?));
        }
        case.check().map_err(CommandError::Usage)?;
        Ok((Some(case), reports))
    }

    /// Lists on standard error which keys of the configuration files are simulated.
    pub(super) fn print_key_reports(
        &self,
        case: &Case,
        context: &Context,
    ) -> Result<(), CommandError> {
        let Some(config) = &case.config else { return Ok(()) };
        let mut stderr = io::stderr().lock();
        let values = [(&self.config, &config.server), (&self.agent_config, &config.agent)];
        let values =
            values.into_iter().filter_map(|(path, values)| path.as_ref().and(Some(values)));
        for ((path, mut report), values) in self.base_case()?.1.into_iter().zip(values) {
            // `--set` can override the file.
            report.simulated = assignments(values);
            if context.json {
                writeln!(stderr, "{}", json!({ "file": path.to_string_lossy(), "keys": report }))?;
                continue;
            }
            writeln!(stderr, "{}", path.display())?;
            let simulated =
                [&report.simulated[..], &["the defaults of the remaining keys".into()]].concat();
            let lists = [
                ("simulated", simulated),
                ("replaced", report.replaced),
                ("not simulated", report.ignored),
            ];
            for (label, keys) in lists.iter().filter(|(_, keys)| !keys.is_empty()) {
                writeln!(stderr, "  {label}: {}", keys.join(", "))?;
            }
        }
        Ok(())
    }

    /// Returns these options with another standard failure, or with the case's own faults.
    pub(super) fn with_failure(&self, failure: Option<StandardFailure>) -> Self {
        let mut options = Self { failure, ..self.clone() };
        if failure.is_some() {
            options.faults = None;
            options.sets.retain(|assignment| !assignment.starts_with("faults"));
        }
        if failure.is_some_and(|failure| !failure.can_restart_node()) {
            // Otherwise, `run` would refuse the command that repeats the run.
            options.sets.retain(|assignment| !assignment.starts_with(ROLLOUT));
        }
        options
    }

    /// Returns whether the options change a built-in scenario, whose expectations then do not apply.
    pub(super) fn drops_expectations(&self, seed: Option<u64>) -> bool {
        let built_in = self.scenario.as_deref().and_then(scenario::built_in);
        let sets_case = self.sets.iter().any(|assignment| !assignment.starts_with("expect"));
        let has_flag = self.gossip || self.tls || self.production_order;
        let has_value = self.is_deployment()
            || self.nodes.is_some()
            || self.agents.is_some()
            || self.lasts.is_some()
            || self.faults.is_some();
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
        if let Some(file) = &self.file {
            args.push(format!(" {}", quoted(&file.to_string_lossy())));
        }
        let paths = [
            ("scenario", &self.scenario),
            ("config", &self.config),
            ("agent-config", &self.agent_config),
        ];
        for (flag, path) in paths {
            if let Some(path) = path {
                put(&mut args, flag, path.as_os_str());
            }
        }
        if let Some(failure) = self.failure {
            put(&mut args, "failure", failure.name().as_ref());
        } else if self.deployment && self.config.is_none() && self.agent_config.is_none() {
            args.push(" --deployment".to_owned());
        }
        if let Some(nodes) = self.nodes {
            put(&mut args, "nodes", nodes.to_string().as_ref());
        }
        if let Some(agents) = self.agents {
            put(&mut args, "agents", agents.to_string().as_ref());
        }
        if let Some(sessions) = self.sessions {
            put(&mut args, "sessions", sessions.name().as_ref());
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

/// Parses a seed or a range of seeds.
pub(super) fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let number = |text: &str| text.parse::<u64>().ok();
    let range = text.split_once("..").and_then(|(from, to)| {
        let from = number(from)?;
        Some(match to.strip_prefix('=') {
            Some(to) => from..number(to)?.checked_add(1)?,
            None => from..number(to)?,
        })
    });
    let one = || number(text).and_then(|seed| Some(seed..seed.checked_add(1)?));
    let some = range.or_else(one).filter(|range| range.start < range.end);
    some.ok_or_else(|| "expected a seed or a non-empty range such as 0..1000".into())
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
