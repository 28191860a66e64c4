//! The directory in which Pico stores a service's command, environment and log.

use super::protection::Protection;
use super::step::{Step, command_line};
use pico_io::config::Refusal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

/// The description of an installed service, which all users can read.
#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    /// The program that the service runs. Older versions omit it.
    pub(super) program: Option<PathBuf>,
    pub(super) arguments: Vec<String>,
    pub(super) directory: PathBuf,
    /// The names of Pico's variables in the private environment.
    pub(super) variables: Vec<String>,
    /// The time to wait for a graceful shutdown.
    pub(super) stop_seconds: u64,
    /// The access restrictions at the time of the installation. Older versions omit them.
    pub(super) protection: Option<Vec<Protection>>,
    /// Whether a new token leaves the endpoint's name unchanged. Older versions omit this field.
    #[serde(default)]
    pub(super) has_pinned_endpoint: bool,
}

/// The directory of one service.
pub(super) struct ServiceDirectory(pub(super) PathBuf);

impl Record {
    /// Returns the command as a user would type it.
    pub(super) fn command_line(&self) -> String {
        format!("pico {}", command_line(&self.arguments))
    }

    /// Returns the value of a flag.
    pub(super) fn flag_value(&self, name: &str) -> Option<&str> {
        let prefix = format!("--{name}=");
        self.arguments.iter().find_map(|word| word.strip_prefix(&prefix))
    }

    /// Returns whether the command has the flag `--name`, or the variable for that name.
    pub(super) fn has_setting(&self, name: &str) -> bool {
        let variable = format!("PICO_{}", name.to_uppercase().replace(['.', '-'], "_"));
        let mut flags =
            self.arguments.iter().filter_map(|word| word.strip_prefix("--")?.split('=').next());
        self.variables.contains(&variable) || flags.any(|flag| flag == name)
    }

    /// Returns whether the command is an agent, and so has endpoints.
    pub(super) fn is_agent(&self) -> bool {
        self.arguments.first().is_some_and(|name| !["server", "forward"].contains(&name.as_str()))
    }

    /// Returns whether the command derives its endpoint's name from the token.
    pub(super) fn derives_endpoint(&self) -> bool {
        self.arguments.first().is_some_and(|name| ["http", "tcp", "udp"].contains(&name.as_str()))
    }

    /// Returns the protocol, if the command line itself names the service that it exposes.
    pub(super) fn protocol(&self) -> Option<&str> {
        let command = self.arguments.iter().map(String::as_str).find(|word| *word != "agent")?;
        ["http", "tcp", "udp"].contains(&command).then_some(command)
    }

    pub(super) fn stop_timeout(&self) -> Duration {
        Duration::from_secs(self.stop_seconds)
    }
}

impl ServiceDirectory {
    /// Returns the subdirectory that other users cannot read.
    pub(super) fn private_directory(&self) -> PathBuf {
        self.0.join("private")
    }

    pub(super) fn log_file(&self) -> PathBuf {
        self.private_directory().join("pico.log")
    }

    pub(super) fn status_file(&self) -> PathBuf {
        self.private_directory().join("status.json")
    }

    pub(super) fn record(&self) -> io::Result<Record> {
        read(&self.0.join(RECORD_FILE))
    }

    pub(super) fn environment(&self) -> io::Result<BTreeMap<String, String>> {
        read(&self.private_directory().join(ENVIRONMENT_FILE))
    }

    /// Returns the step that stores `record`.
    pub(super) fn write_record_step(&self, record: &Record) -> Step {
        Step::write(self.0.join(RECORD_FILE), json(record))
    }

    /// Returns the step that stores the environment for `pico service run`.
    pub(super) fn write_environment_step(
        &self,
        environment: &BTreeMap<String, String>,
        owner: Option<u32>,
    ) -> Step {
        Step::write_secret(
            self.private_directory().join(ENVIRONMENT_FILE),
            json(environment),
            environment,
            owner,
        )
    }
}

/// Returns the name of a service as its manager knows it, which starts with `pico-`.
pub(super) fn full_name(name: &str) -> Result<String, Refusal> {
    let name = name.strip_suffix(".service").unwrap_or(name);
    let short = name.strip_prefix(SERVICE_NAME_PREFIX).unwrap_or(name).to_ascii_lowercase();
    let is_valid = (1..=NAME_MAX).contains(&short.len())
        && short.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_valid.then(|| format!("{SERVICE_NAME_PREFIX}{short}")).ok_or_else(|| {
        Refusal(format!("expected a service name of 1 to {NAME_MAX} letters, digits, '-' or '_'"))
    })
}

fn read<T: serde::de::DeserializeOwned>(file: &Path) -> io::Result<T> {
    let failure = |why: &dyn std::fmt::Display| {
        io::Error::other(format!("cannot read {}: {why}", file.display()))
    };
    // A JSON error may quote a secret.
    serde_json::from_slice(&fs::read(file).map_err(|why| failure(&why))?)
        .map_err(|_| failure(&"the file is damaged; install the service again"))
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string_pretty(value).expect("the paths were checked to be UTF-8") + "\n"
}

pub(super) const NAME_MAX: usize = 64;
pub(super) const SERVICE_NAME_PREFIX: &str = "pico-";
const RECORD_FILE: &str = "service.json";
const ENVIRONMENT_FILE: &str = "environment.json";
