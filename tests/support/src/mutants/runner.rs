//! Runs mutants and decides whether the tests killed them.

use super::killer::{Ended, Limits, Programs};
use super::list::{Killers, Mutant, Tests};
use super::tree::Tree;
use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

/// The outcome of running one mutant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The named tests or simulator run detected the mutant.
    Killed(String),
    /// The named tests or simulator run exceeded the time limit.
    Hung(String),
    /// No test detected the mutant.
    Survived,
}

/// The result of running one mutant.
#[derive(Clone, Debug)]
pub struct MutantResult {
    /// The mutant's name.
    pub name: String,
    /// Whether the mutant was killed.
    pub verdict: Verdict,
    /// The time taken to test the mutant.
    pub took: Duration,
}

/// Runs mutants in a copy of the source tree.
#[derive(Debug)]
pub struct Runner {
    programs: Programs,
}

impl Runner {
    /// Builds the tests in the copy `tree`.
    ///
    /// # Errors
    /// Fails if the copy does not compile.
    pub fn build(tree: &Tree, limits: Limits) -> io::Result<Self> {
        Ok(Self { programs: Programs::build(tree, limits)? })
    }

    /// Runs the baseline: the tests of `mutants` with no active mutant. Returns a message for each
    /// test that fails or does not exist, since it cannot detect a mutant.
    ///
    /// # Errors
    /// Fails if a command cannot be started.
    pub fn baseline(&self, mutants: &[Mutant]) -> io::Result<Vec<String>> {
        let (tests, simulations) = killers(mutants);
        let mut wrong = Vec::new();
        for tests in tests {
            let tried = self.programs.run_tests(tests, None)?;
            let none = matches!(tried, Ended::Passed(0));
            wrong.extend(none.then(|| format!("{} matches no test", tests.0)));
            wrong.extend(tried.baseline_error(&tests.0));
        }
        for arguments in simulations {
            wrong.extend(self.programs.simulate(arguments, None)?.baseline_error(arguments));
        }
        Ok(wrong)
    }

    /// Activates one mutant and runs the tests that must kill it.
    ///
    /// # Errors
    /// Fails if a command cannot be started.
    pub fn run(&self, mutant: &Mutant) -> io::Result<MutantResult> {
        let began = now();
        let verdict = self.try_killers(mutant)?;
        Ok(MutantResult { name: mutant.name.clone(), verdict, took: began.elapsed() })
    }

    fn try_killers(&self, mutant: &Mutant) -> io::Result<Verdict> {
        let name = Some(mutant.name.as_str());
        match &mutant.killed_by {
            Killers::Tests(tests) => {
                for tests in tests {
                    let verdict = self.programs.run_tests(tests, name)?.verdict(&tests.0);
                    if verdict != Verdict::Survived {
                        return Ok(verdict);
                    }
                }
                Ok(Verdict::Survived)
            }
            Killers::Simulator(arguments) => {
                Ok(self.programs.simulate(arguments, name)?.verdict(arguments))
            }
        }
    }
}

impl Verdict {
    /// Returns whether the mutant was killed. A timeout does not count, because a busy machine can
    /// also cause one.
    pub const fn is_killed(&self) -> bool {
        match self {
            Self::Killed(_) => true,
            Self::Hung(_) | Self::Survived => false,
        }
    }

    /// Returns a one-word label for the verdict.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Killed(_) => "killed",
            Self::Hung(_) => "HUNG",
            Self::Survived => "SURVIVED",
        }
    }

    /// Returns the tests that failed or timed out.
    pub fn by(&self) -> &str {
        match self {
            Self::Killed(by) | Self::Hung(by) => by,
            Self::Survived => "",
        }
    }
}

impl Ended {
    fn verdict(self, name: &str) -> Verdict {
        match self {
            Self::Passed(_) => Verdict::Survived,
            Self::Failed(by) => Verdict::Killed(format!("{name}: {by}")),
            Self::Hung => Verdict::Hung(name.into()),
        }
    }

    /// Describes the problem if this baseline run did not pass.
    fn baseline_error(self, name: &str) -> Option<String> {
        match self {
            Self::Passed(_) => None,
            Self::Failed(by) => Some(format!("{name} fails without mutants: {by}")),
            Self::Hung => Some(format!("{name} times out without mutants; raise --limit")),
        }
    }
}

/// Returns the tests and the simulator arguments of `mutants`.
fn killers(mutants: &[Mutant]) -> (BTreeSet<&Tests>, BTreeSet<&str>) {
    let (mut tests, mut simulations) = (BTreeSet::new(), BTreeSet::new());
    for mutant in mutants {
        match &mutant.killed_by {
            Killers::Tests(some) => tests.extend(some),
            Killers::Simulator(arguments) => drop(simulations.insert(arguments.as_str())),
        }
    }
    (tests, simulations)
}

#[expect(clippy::disallowed_methods, reason = "the elapsed time is only reported")]
fn now() -> Instant {
    Instant::now()
}
