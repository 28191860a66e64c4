//! The mutation test runner. Activates each mutant in a copy of the source tree and checks that
//! its tests fail.

use clap::Parser;
use pico_support::mutants::{self, Killers, Limits, Mutant, MutantResult, Runner, Tree};
use std::error::Error;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Activate each deliberate bug in tests/mutants.yaml and check that its tests detect it
#[derive(Parser)]
#[expect(clippy::struct_excessive_bools, reason = "each bool is a command-line flag")]
#[command(name = "mutants", version)]
struct Cli {
    /// Directory in which to copy and build the source tree
    #[arg(long, default_value = "target/mutants")]
    work: PathBuf,
    /// Run only this mutant (can be repeated)
    #[arg(long, value_name = "NAME")]
    only: Vec<String>,
    /// Skip the mutants that only the simulator detects
    #[arg(long)]
    no_seeds: bool,
    /// Skip the initial check that the tests pass without any mutant
    #[arg(long)]
    no_baseline: bool,
    /// Time limit for each test module or simulator run
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    limit: u64,
    /// Check that each mutant still applies and list them, without running any tests
    #[arg(long)]
    list: bool,
    /// Print the results as JSON
    #[arg(long)]
    json: bool,
}

fn main() -> ExitCode {
    run(&Cli::parse()).unwrap_or_else(|error| {
        writeln!(io::stderr(), "error: {error}").ok();
        ExitCode::FAILURE
    })
}

fn run(cli: &Cli) -> Result<ExitCode, Box<dyn Error>> {
    let root = pico_support::root();
    let all = mutants::load(&root)?;
    let chosen = chosen(all.clone(), cli)?;
    let flaws = mutants::flaws(&all, &root);
    if !flaws.is_empty() {
        return Err(flaws.join("\n").into());
    }
    if cli.list {
        return list(&chosen);
    }
    // The copy has all mutants, so that another selection does not rebuild core.
    let tree = Tree::copy(&root, &cli.work, &all)?;
    let runner = Runner::build(&tree, Limits { run: Duration::from_secs(cli.limit) })?;
    let mut err = io::stderr();
    if !cli.no_baseline {
        writeln!(err, "checking that the tests pass without mutants ...")?;
        let wrong = runner.baseline(&chosen)?;
        if !wrong.is_empty() {
            return Err(wrong.join("\n").into());
        }
    }
    let mut results = Vec::new();
    for (at, mutant) in chosen.iter().enumerate() {
        write!(err, "{}/{} {} ... ", at + 1, chosen.len(), mutant.name)?;
        err.flush()?;
        let one = runner.run(mutant)?;
        let seconds = one.took.as_secs();
        writeln!(err, "{} {} ({seconds} s)", one.verdict.word(), one.verdict.by())?;
        results.push(one);
    }
    if cli.json {
        print_json(&results)?;
    } else {
        print_table(&results)?;
    }
    let found = results.iter().all(|one| one.verdict.is_killed());
    Ok(if found { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn chosen(all: Vec<Mutant>, cli: &Cli) -> Result<Vec<Mutant>, String> {
    let known = |name: &&String| !all.iter().any(|mutant| mutant.name == **name);
    if let Some(unknown) = cli.only.iter().find(known) {
        return Err(format!("unknown mutant {unknown}; use --list to see all mutants"));
    }
    let wanted = |mutant: &Mutant| {
        let named = cli.only.is_empty() || cli.only.contains(&mutant.name);
        named && !(cli.no_seeds && matches!(mutant.killed_by, Killers::Simulator(_)))
    };
    Ok(all.into_iter().filter(wanted).collect())
}

fn list(mutants: &[Mutant]) -> Result<ExitCode, Box<dyn Error>> {
    let mut out = io::stdout().lock();
    for mutant in mutants {
        let by = match &mutant.killed_by {
            Killers::Tests(tests) => {
                tests.iter().map(|tests| tests.0.as_str()).collect::<Vec<_>>().join(", ")
            }
            Killers::Simulator(arguments) => format!("pico-sim {arguments}"),
        };
        writeln!(out, "{:<56} {:<36} {by}", mutant.name, mutant.file)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn print_table(results: &[MutantResult]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    for one in results {
        let (word, by) = (one.verdict.word(), one.verdict.by());
        writeln!(out, "{:<56} {word:<8} {:>4} s  {by}", one.name, one.took.as_secs())?;
    }
    let found = results.iter().filter(|one| one.verdict.is_killed()).count();
    writeln!(out, "{found} of {} mutants killed", results.len())
}

fn print_json(results: &[MutantResult]) -> io::Result<()> {
    let all: Vec<_> = results
        .iter()
        .map(|one| {
            serde_json::json!({
                "name": one.name,
                "verdict": one.verdict.word().to_lowercase(),
                "by": one.verdict.by(),
                "seconds": one.took.as_secs_f64(),
            })
        })
        .collect();
    writeln!(io::stdout(), "{}", serde_json::Value::from(all))
}
