//! `pico service logs`.

use super::control::with_service;
use super::step::pause;
use super::{FOLLOW_ARG, LINES_ARG};
use crate::commands::sudo;
use clap::ArgMatches;
use pico_io::log;
use pico_io::run::Failure;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::time::Duration;

pub(super) fn run(matches: &ArgMatches) -> Result<(), Failure> {
    with_service(matches, |service, flags| {
        let lines = flags.get(LINES_ARG).unwrap_or_default();
        Ok(service.manager.print_log(&service.name, lines, flags.is_set(FOLLOW_ARG))?)
    })
}

/// Prints the last `lines` lines of a supervisor's log, and then new lines if `follows`.
pub(super) fn print_file(path: &Path, lines: usize, follows: bool) -> io::Result<()> {
    let mut offset = 0;
    let mut limit = lines;
    loop {
        let text = match read_lines(path, &mut offset) {
            Ok(text) => text,
            // The supervisor creates the file with the first line, also after a rotation.
            Err(why) if why.kind() == ErrorKind::NotFound => String::new(),
            Err(why) => {
                let is_denied = why.kind() == ErrorKind::PermissionDenied;
                let why = if is_denied {
                    format!("{why}; {}", sudo::privilege_advice())
                } else {
                    why.to_string()
                };
                return Err(io::Error::other(format!("cannot read {}: {why}", path.display())));
            }
        };
        let all: Vec<_> = text.lines().collect();
        let last = &all[all.len().saturating_sub(limit)..];
        if !last.is_empty() && !log::write_stdout(&last.join("\n"))? || !follows {
            return Ok(());
        }
        limit = usize::MAX;
        pause(POLL_INTERVAL);
    }
}

/// Reads the complete lines after `offset`, and advances it. Starts over if the file was rotated.
fn read_lines(path: &Path, offset: &mut u64) -> io::Result<String> {
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    if file.metadata()?.len() < *offset {
        *offset = 0;
    }
    file.seek(SeekFrom::Start(*offset))?;
    file.read_to_end(&mut bytes)?;
    bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1));
    *offset += bytes.len() as u64;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);
