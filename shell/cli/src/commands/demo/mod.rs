//! `pico demo`: runs three nodes, a load balancer, agents, services and a client in one process,
//! over real sockets. Every printed result comes from real requests.

mod caller;
mod checks;
mod grpc;
mod service;
mod setup;
mod tcp;

pub(super) use service::Service;
pub(super) use setup::start_service;

use caller::Caller;
use console::{Term, style};
use pico_core::Instant;
use pico_io::driver::process;
use pico_io::log::outage::millis;
use pico_io::log::{self, Logs};
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use pico_io::sys::platform::Platform;
use pico_io::sys::shell::Shell;
use setup::Setup;
use std::io::{self, IsTerminal as _};

/// Runs the demo. On a terminal, the cluster then keeps running until a signal arrives, unless
/// `once` is set.
pub(crate) fn run<P: Platform>(once: bool, logs: Logs) -> Result<(), Failure> {
    log::start(logs);
    let mut setup = Setup::build::<P>()?;
    setup.print_topology();
    let mut caller = Caller::start::<P>(setup.balancer.proxy)?;
    let mut wrong = 0;
    let wide =
        Term::stdout().size_checked().is_none_or(|(_, columns)| columns >= ONE_LINE_MIN_WIDTH);
    let (width, gap) = if wide { (52, "  ") } else { (0, "\n          ") };
    for check in &checks::CHECKS {
        let clock = Clock::start();
        let seen = (check.run)(&mut caller, &mut setup);
        let took = millis(clock.now() - Instant::ZERO);
        wrong += usize::from(seen.is_err());
        let (mark, text) = match seen {
            Ok(seen) => (format!("{}    ", style("ok").green()), seen),
            Err(why) => (style("FAILED").red().to_string(), why),
        };
        log::print_unescaped(&format!("  {mark}  {:<width$}{gap}{text}  ({took} ms)", check.name));
        log::flush();
    }
    drop(caller);
    let count = checks::CHECKS.len();
    log::print_unescaped(&format!("\n{} of {count} checks passed.", count - wrong));
    if wrong == 0 && !once && io::stdout().is_terminal() {
        log::print_unescaped(&format!(
            "\nTry it:  {} {} http://{}/\n\
             Press Ctrl-C to exit. To experiment with node failures, run: pico cluster",
            Shell::NATIVE.curl(),
            Shell::NATIVE.endpoint_header("demo"),
            setup.balancer.proxy
        ));
        log::flush();
        P::block_on(process::wait_for_signal::<P>())??;
    }
    setup.stop::<P>()?;
    if wrong == 0 {
        Ok(())
    } else {
        Err(io::Error::other("a check failed: see the lines marked FAILED").into())
    }
}

/// Minimum terminal width for printing a check and its result on one line instead of two.
const ONE_LINE_MIN_WIDTH: u16 = 120;
