//! `pico bench`: an HTTP load generator that sends requests at a fixed rate or concurrency and
//! measures latency and throughput.

mod counters;
mod load;
mod plan;
mod report;
mod tls_errors;

use clap::{ArgMatches, Command};
pub use counters::Counters;
pub use load::{Control, Late, Load, Report, Share};
use pico_core::host::Address;
use pico_core::id::WorkerId;
use pico_io::config::Refusal;
use pico_io::driver::mail::Mailboxes;
use pico_io::driver::process::{self, Threads};
use pico_io::driver::{DriverConfig, resolver};
use pico_io::log;
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use pico_io::sys::platform::Platform;
use pico_io::sys::thread::spawn;
use pico_io::transport::stream::{DialProfile, TransportFactory};
pub use plan::Plan;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::channel;

/// Defines `pico bench` and its subcommands.
pub(crate) fn command() -> Command {
    Command::new("bench")
        .about("Measure latency and throughput")
        .after_help(plan::EXAMPLES)
        .subcommand_required(true)
        .subcommand(plan::command())
}

/// Runs the benchmark and prints the report.
pub(crate) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let Some(("http", matches)) = matches.subcommand() else {
        return Err(Refusal("expected pico bench http".into()).into());
    };
    let plan = Arc::new(Plan::from_matches(matches)?);
    if cfg!(debug_assertions) {
        log::write_stderr(
            "warning: this is an unoptimized debug build, which is several times slower; \
             benchmark with cargo run --release or an installed pico",
        );
    }
    let addresses = resolver::resolve_blocking::<P>(&plan.host, plan.port)?;
    let clock = Clock::start();
    let mailboxes = Mailboxes::new(plan.workers);
    let (sender, reports) = channel();
    let mut threads = Threads::default();
    let workers = usize::from(plan.workers);
    let profiles: Vec<_> = plan.tls.iter().cloned().map(DialProfile::Tls).collect();
    for worker in 0..plan.workers {
        let number = usize::from(worker);
        let connections =
            plan.connections / workers + usize::from(number < plan.connections % workers);
        let me = (u64::from(worker), u64::from(plan.workers));
        let share = Share { plan: Arc::clone(&plan), places: addresses.clone(), connections, me };
        let load = Load::new(share, sender.clone());
        let transports = TransportFactory::plain().with_dial_profiles(profiles.clone());
        let me = Address::Worker(WorkerId(worker));
        let driver_config =
            DriverConfig { transports, ..DriverConfig::plain(clock, &mailboxes, me) };
        threads.spawn::<P, _>(
            &format!("pico-bench-{worker}"),
            driver_config,
            move || load,
            |_| (),
        )?;
    }
    drop(sender);
    let theirs = Arc::clone(&plan);
    let gathering =
        spawn("pico-report", move || report::collect_reports(&reports, clock, &theirs))?;
    mailboxes.send_to_workers(Control::Start);
    P::block_on(async {
        let stop = (P::signals()?, || mailboxes.send_to_workers(Control::Stop));
        process::run_until_shutdown::<P>(vec![threads.all_exited()], Some(stop)).await
    })
    .flatten()?;
    threads.join()?;
    let counters = gathering
        .join()
        .map_err(|_| io::Error::other("cannot report results: the reporting thread panicked"))?;
    log::write_stdout(&report::format_result(&counters, &plan))?;
    match (counters.answers(), counters.successes()) {
        (0, _) => {
            let hint = log::tls::last_outbound_rejection();
            let hint = hint.as_deref().unwrap_or("check the URL and the failures in the report");
            Err(io::Error::other(format!("no request received a response: {hint}")).into())
        }
        (_, 0) => {
            Err(io::Error::other("no request succeeded: see the failures in the report").into())
        }
        _ => Ok(()),
    }
}
