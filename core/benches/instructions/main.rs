//! Counts the CPU instructions that one request takes in a node's worker, the tunnel and the agent,
//! and compares them with `baseline.txt`.
//!
//! `cargo bench -p pico-core --bench instructions` prints the comparison, and fails if a count has
//! risen by more than 2%. Append `-- renew` to rewrite the baseline, or `-- growth` to measure a
//! request under increasing load and draw `docs/growth.svg`.
//!
//! Requires Valgrind, whose counts are deterministic for a given binary. Machine load does not
//! affect them, but a different compiler, build profile or C library does.

mod growth;
#[path = "../kit/mod.rs"]
mod kit;
mod play;
mod seat;

use play::{SCENARIOS, Scenario, Setup};
use std::error::Error;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    match &args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => compare(),
        ["renew"] => renew(),
        ["growth"] => growth::show(),
        ["play", kind, count] => {
            let known = SCENARIOS.into_iter().find(|known| known.name == *kind);
            let kind = known.or_else(|| growth::kind(kind)).ok_or("unknown scenario")?;
            let mut play = Setup::new(&kind);
            (0..count.parse()?).for_each(|_| play.ask());
            Ok(())
        }
        _ => Err("invalid arguments: expected `renew`, `growth` or none".into()),
    }
}

fn compare() -> Result<()> {
    let baseline = fs::read_to_string(file())?;
    let was = |kind: &Scenario| {
        let line =
            baseline.lines().find_map(|line| line.strip_prefix(kind.name)?.strip_prefix(": "));
        line.and_then(|count| count.parse::<u64>().ok())
            .ok_or(format!("no baseline for `{}`: run with `-- renew`", kind.name))
    };
    println!("{:<32} {:>9} {:>9} {:>6}", "instructions per request", "baseline", "now", "ratio");
    let mut has_risen = false;
    for kind in &SCENARIOS {
        let (was, now) = (was(kind)?, measure(kind.name)?);
        let permille = now * 1_000 / was;
        has_risen |= permille > RATIO_MAX_PERMILLE;
        let ratio = format!("{}.{:03}", permille / 1_000, permille % 1_000);
        println!("{:<32} {was:>9} {now:>9} {ratio:>6}", kind.name);
    }
    let by = baseline.lines().next().unwrap_or_default().trim_start_matches("# ");
    println!("baseline compiler: {by}; current compiler: {}", compiler()?);
    if has_risen {
        return Err("a count has risen: remove the cause, or explain it and run `-- renew`".into());
    }
    Ok(())
}

fn renew() -> Result<()> {
    let mut text = format!("# {}\n", compiler()?);
    for kind in &SCENARIOS {
        writeln!(text, "{}: {}", kind.name, measure(kind.name)?)?;
    }
    print!("{text}");
    Ok(fs::write(file(), text)?)
}

/// Returns the instructions per request. Subtracts two runs of different lengths to exclude the
/// startup cost.
fn measure(kind: &str) -> Result<u64> {
    Ok((count(kind, 2 * REQUESTS)? - count(kind, REQUESTS)?) / REQUESTS)
}

/// Returns the instruction count of a whole process that serves `requests` requests.
fn count(kind: &str, requests: u64) -> Result<u64> {
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        // Stop glibc from copying with `rep movsb`, which Valgrind counts as one instruction per
        // byte.
        .env("GLIBC_TUNABLES", "glibc.cpu.x86_rep_movsb_threshold=1000000000")
        .arg(std::env::current_exe()?)
        .args(["play", kind, &requests.to_string()])
        .output()
        .map_err(|error| format!("cannot run valgrind, which this benchmark requires: {error}"))?;
    let text = String::from_utf8_lossy(&output.stderr);
    let collected = text.lines().find_map(|line| line.split_once("Collected : "));
    match collected.filter(|_| output.status.success()) {
        Some((_, count)) => Ok(count.trim().parse()?),
        None => Err(text.into()),
    }
}

fn compiler() -> Result<String> {
    let output = Command::new("rustc").arg("--version").current_dir(folder()).output()?;
    Ok(format!("{}, {}", String::from_utf8(output.stdout)?.trim(), std::env::consts::ARCH))
}

fn file() -> PathBuf {
    folder().join("baseline.txt")
}

fn folder() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/benches/instructions"))
}

const REQUESTS: u64 = 1_000;
/// The highest accepted ratio to the baseline. Unrelated changes affect inlining slightly.
const RATIO_MAX_PERMILLE: u64 = 1_020;
