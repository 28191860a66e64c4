//! Runs mutants and decides whether the tests killed them.

use super::killer::{self, Built, Ended, Limits};
use super::list::{Killers, Mutant, Seeds, Tests};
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
    /// The mutant does not compile, so it proves nothing. Holds the compiler's error message.
    Invalid(String),
}

/// The result of running one mutant.
#[derive(Clone, Debug)]
pub struct MutantResult {
    /// The mutant's name.
    pub name: String,
    /// Whether the mutant was killed.
    pub verdict: Verdict,
    /// The time taken to build and test the mutant.
    pub took: Duration,
}

/// Runs mutants in a copy of the source tree.
#[derive(Debug)]
pub struct Runner {
    tree: Tree,
    limits: Limits,
}

impl Runner {
    /// Creates a runner for the copy `tree`.
    pub const fn new(tree: Tree, limits: Limits) -> Self {
        Self { tree, limits }
    }

    /// Runs the baseline: the tests of `mutants` on the unmodified code. Returns a message for each
    /// test that fails or does not exist, since it cannot detect a mutant.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written, or a command cannot be started.
    pub fn partial(&self, mutants: &[Mutant]) -> io::Result<Vec<String>> {
        let mut tests = BTreeSet::new();
        let mut seeds = BTreeSet::new();
        for mutant in mutants {
            match &mutant.killed_by {
                Killers::Tests(some) => tests.extend(some),
                Killers::Seeds(some) => drop(seeds.insert(*some)),
            }
        }
        let mut wrong = Vec::new();
        for tests in tests {
            let tried = self.try_tests(tests)?;
            let none = matches!(tried, Tried::Ended(Ended::Passed(0)));
            wrong.extend(none.then(|| format!("{} matches no test", tests.0)));
            wrong.extend(tried.baseline_error(&tests.0));
        }
        // All seed ranges start at 0, so the longest range of each kind covers the others.
        for calm in [true, false] {
            let most = seeds.iter().filter(|s| s.calm == calm).max_by_key(|s| s.count);
            if let Some(most) = most {
                wrong.extend(self.try_seeds(*most)?.baseline_error(seeds_label(*most)));
            }
        }
        Ok(wrong)
    }

    /// Applies one mutant and runs the tests that must kill it.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written, or a command cannot be started.
    pub fn run(&self, mutant: &Mutant) -> io::Result<MutantResult> {
        let began = now();
        let verdict = self.tree.with(mutant, |_| self.try_killers(&mutant.killed_by))??;
        Ok(MutantResult { name: mutant.name.clone(), verdict, took: began.elapsed() })
    }

    fn try_killers(&self, killers: &Killers) -> io::Result<Verdict> {
        match killers {
            Killers::Tests(tests) => {
                for tests in tests {
                    let verdict = self.try_tests(tests)?.verdict(&tests.0);
                    if verdict != Verdict::Survived {
                        return Ok(verdict);
                    }
                }
                Ok(Verdict::Survived)
            }
            Killers::Seeds(seeds) => Ok(self.try_seeds(*seeds)?.verdict(seeds_label(*seeds))),
        }
    }

    fn try_seeds(&self, seeds: Seeds) -> io::Result<Tried> {
        Ok(match killer::build_simulator(&self.tree)? {
            Built::Broken(why) => Tried::Broken(why),
            Built::Ready(path) => Tried::Ended(killer::run_seeds(path, seeds, self.limits)?),
        })
    }

    fn try_tests(&self, tests: &Tests) -> io::Result<Tried> {
        Ok(match killer::build_tests(&self.tree, tests)? {
            Built::Broken(why) => Tried::Broken(why),
            Built::Ready(path) => {
                Tried::Ended(killer::run_tests(&self.tree, path, tests, self.limits)?)
            }
        })
    }
}

impl Verdict {
    /// Returns whether the mutant was killed. A timeout does not count, because a busy machine can
    /// also cause one.
    pub const fn is_killed(&self) -> bool {
        match self {
            Self::Killed(_) => true,
            Self::Hung(_) | Self::Survived | Self::Invalid(_) => false,
        }
    }

    /// Returns a one-word label for the verdict.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Killed(_) => "killed",
            Self::Hung(_) => "HUNG",
            Self::Survived => "SURVIVED",
            Self::Invalid(_) => "INVALID",
        }
    }

    /// Returns the tests that failed or timed out, or the compiler's error message.
    pub fn by(&self) -> &str {
        match self {
            Self::Killed(by) | Self::Hung(by) | Self::Invalid(by) => by,
            Self::Survived => "",
        }
    }
}

/// The result of building and running one test module or seed range.
enum Tried {
    Broken(String),
    Ended(Ended),
}

impl Tried {
    fn verdict(self, name: &str) -> Verdict {
        match self {
            Self::Broken(why) => Verdict::Invalid(why),
            Self::Ended(Ended::Passed(_)) => Verdict::Survived,
            Self::Ended(Ended::Failed(by)) => Verdict::Killed(format!("{name}: {by}")),
            Self::Ended(Ended::Hung) => Verdict::Hung(name.into()),
        }
    }

    /// Describes the problem if this baseline run did not pass.
    fn baseline_error(self, name: &str) -> Option<String> {
        match self {
            Self::Broken(why) => Some(format!("{name} does not compile: {why}")),
            Self::Ended(Ended::Passed(_)) => None,
            Self::Ended(Ended::Failed(by)) => Some(format!("{name} fails without mutants: {by}")),
            Self::Ended(Ended::Hung) => {
                Some(format!("{name} times out without mutants; raise --limit"))
            }
        }
    }
}

fn seeds_label(seeds: Seeds) -> &'static str {
    if seeds.calm { "calm seeds" } else { "seeds" }
}

#[expect(clippy::disallowed_methods, reason = "the elapsed time is only reported")]
fn now() -> Instant {
    Instant::now()
}
