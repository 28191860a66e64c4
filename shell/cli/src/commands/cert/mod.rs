//! `pico cert`: creates a local CA and certificates, for testing and private networks, and renews
//! automatic certificates.

mod authority;
mod files;
mod renew;
mod subject;

use super::local_node::FILE_NAME;
use super::{flag, option};
use authority::{Authority, InvalidCaFile, IssuedCertificate};
use clap::{Arg, ArgMatches, Command, ValueHint, value_parser};
pub(super) use files::shell_quote_path;
use files::write_atomically;
use pico_io::config::{Refusal, has_server_file};
use pico_io::log;
use pico_io::parse::address::format_host_port;
use pico_io::parse::text;
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use pico_io::sys::overwrite;
use pico_io::sys::platform::Platform;
use pico_io::sys::reload::KEY_FILE_MAX;
use pico_io::sys::shell::Shell;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::{self, Path, PathBuf};
use std::time::Duration;
use subject::{AltName, Subject};

pub(super) fn command() -> Command {
    let dir = option(DIR_ARG, "DIR", "Directory for the CA, certificate and key files")
        .value_hint(ValueHint::DirPath)
        .default_value(CURRENT_DIR)
        .value_parser(super::creatable_path_parser());
    let days = option(DAYS_ARG, "NUMBER", "Validity period in days")
        .default_value("365")
        .value_parser(value_parser!(u64).range(1..=825));
    let issue = [
        dir.clone(),
        days,
        flag(FORCE_ARG, "Overwrite an existing certificate, to renew it or change its names"),
    ];
    let names = Arg::new(NAME_ARG)
        .value_name("NAME")
        .num_args(1..)
        .required(true)
        .help("Host name, wildcard such as *.example.com, or IP address");
    let name = Arg::new(NAME_ARG).value_name("NAME").required(true).help("Name of the client");
    let sub =
        |name: &'static str, about: &'static str| Command::new(name).about(about).after_help(HELP);
    Command::new("cert")
        .about("Create TLS certificates from a local CA, or renew an automatic certificate")
        .after_help(HELP)
        .subcommand_required(true)
        .subcommand(
            sub(SERVER, "Create a server certificate for the given names")
                .arg(names)
                .args(issue.clone()),
        )
        .subcommand(
            sub(CLIENT, "Create a client certificate (mTLS) for an agent or another client")
                .arg(name)
                .args(issue),
        )
        .subcommand(
            sub(CA, "Create only the CA (the other commands create it if it is missing)").arg(dir),
        )
        .subcommand(renew::command())
}

pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let Some((kind, matches)) = matches.subcommand() else {
        return Err(Refusal("expected pico cert server, client, ca or renew".into()).into());
    };
    if kind == renew::COMMAND {
        return renew::run::<P>(matches);
    }
    let names = matches.try_get_many::<String>(NAME_ARG).ok().flatten().unwrap_or_default();
    let subject = match kind {
        SERVER => Some(Subject::server(names)),
        _ => names.map(|name| Subject::client(name)).next(),
    };
    let subject = subject.transpose().map_err(Refusal)?;
    // Use an empty path for the default directory, so that printed paths have no `./` prefix.
    let dir = matches.get_one::<PathBuf>(DIR_ARG).filter(|dir| dir.as_os_str() != CURRENT_DIR);
    let dir = dir.cloned().unwrap_or_default();
    fs::create_dir_all(&dir).map_err(|error| file_error(&dir, &error))?;
    let mut output = String::new();
    let Some(subject) = subject else {
        if let Some(file) =
            [CA_CERT_FILE, CA_KEY_FILE].map(|name| dir.join(name)).iter().find(|f| f.exists())
        {
            let why = "already exists, and the certificates that this CA issued depend on it; \
                       use another --dir for a new CA";
            return Err(Refusal(format!("{} {why}", file.display())).into());
        }
        load_ca(&dir, &mut output)?;
        let there = if dir.as_os_str().is_empty() { "" } else { " --dir " };
        let _ = writeln!(
            output,
            "\nNext:\n  pico cert server localhost{there}{}",
            shell_quote_path(&dir)
        );
        log::write_stdout(&output)?;
        return Ok(());
    };
    let [cert, key] =
        ["pem", "key"].map(|kind| dir.join(format!("{}.{kind}", subject.file_stem())));
    let replaces = matches.get_flag(FORCE_ARG);
    if let Some(file) = [&cert, &key].into_iter().find(|file| !replaces && file.exists()) {
        let why = "already exists; use --force to overwrite it";
        return Err(Refusal(format!("{} {why}", file.display())).into());
    }
    for (file, kind, label) in
        [(&cert, "a certificate", "CERTIFICATE-----"), (&key, "a private key", "PRIVATE KEY-----")]
    {
        let checked = overwrite::check(file, kind, |text| text.contains(label));
        checked.map_err(|error| file_error(file, &error))?;
    }
    let authority = load_ca(&dir, &mut output)?;
    let days = matches.get_one::<u64>(DAYS_ARG).copied().unwrap_or(365);
    let issued =
        authority.issue(&subject, Clock::unix_now(), Duration::from_secs(days * 24 * 60 * 60));
    let issued = issued.map_err(io::Error::other)?;
    append_file_line(
        &mut output,
        &cert,
        &format!("certificate for {subject}, expires {}", format_date(issued.expires)),
    );
    append_file_line(&mut output, &key, "private key");
    save(&issued, &cert, &key)?;
    if let Subject::Server(names) = &subject
        && let Some(name) = names.iter().find(|name| name.is_top_level_wildcard())
    {
        let _ =
            writeln!(output, "\nWarning: most clients reject {name}. List each host name instead.");
    }
    if matches!(subject, Subject::Server(_)) && has_server_file() {
        output.push_str(&configuration_steps(&path::absolute(&cert)?, &path::absolute(&key)?));
    } else {
        output.push_str(&next_steps(&subject, &dir.join(CA_CERT_FILE), &cert, &key));
    }
    log::write_stdout(&output)?;
    Ok(())
}

/// Returns example commands that use the new certificate.
fn next_steps(subject: &Subject, ca: &Path, cert: &Path, key: &Path) -> String {
    let [ca, cert, key] = [ca, cert, key].map(shell_quote_path);
    let names = if let Subject::Server(names) = subject { &names[..] } else { &[] };
    let host = names.iter().map(AltName::to_string).find(|name| !name.contains('*'));
    let host = host.or_else(|| names.first().map(|name| name.to_string().replace('*', "pico")));
    let host = host.unwrap_or_else(|| "localhost".into());
    let [clients, agents] =
        [8001, 8002].map(|port| format!("https://{}", format_host_port(&host, port)));
    let shell = Shell::NATIVE;
    let more = Shell::NATIVE.line_continuation();
    let agent = format!(
        "pico agent http my-endpoint 3000 --public --connect.url {agents} {more}\n    \
         --connect.tls.root-cas {ca}"
    );
    let curl = format!("{} --cacert {ca}", shell.curl());
    let ask = format!("{} {clients}/", shell.endpoint_header("my-endpoint"));
    match subject {
        Subject::Client(_) => format!(
            "\nNext, require client certificates by adding these server flags:\n  \
             --upstream.tls.client-ca {ca} --proxy.tls.client-ca {ca}\n\
             Then present the certificate from an agent and from a client:\n  \
             {agent} {more}\n    --connect.tls.cert {cert} --connect.tls.key {key}\n  \
             {curl} --cert {cert} --key {key} {more}\n    {ask}\n"
        ),
        Subject::Server(_) => format!(
            "\nNext, start a server and an agent, and send a request:\n  \
             pico server --proxy.tls.cert {cert} --proxy.tls.key {key} {more}\n    \
             --upstream.tls.cert {cert} --upstream.tls.key {key}\n  \
             {agent}\n  {curl} {ask}\n"
        ),
    }
}

/// Returns how to use a server certificate in the configuration file of the working directory. That
/// file can change the ports and require tokens, so the example commands would fail.
fn configuration_steps(cert: &Path, key: &Path) -> String {
    // A JSON string is also a YAML string.
    let [cert, key] = [cert, key].map(|path| serde_json::Value::from(path.to_string_lossy()));
    format!(
        "\nNext, set tls in the proxy section of {FILE_NAME}:\n  \
         tls: {{ cert: {cert}, key: {key} }}\n\
         If agents connect to the upstream port, set it in the upstream section too.\n\
         If this certificate replaces automatic HTTPS, delete the acme section.\n"
    )
}

/// Loads the CA in `dir`. If there is none, creates a CA and appends its files to the output.
fn load_ca(dir: &Path, output: &mut String) -> Result<Authority, Failure> {
    let cert = dir.join(CA_CERT_FILE);
    let key = dir.join(CA_KEY_FILE);
    if !cert.exists() && !key.exists() {
        let (authority, issued) = Authority::new(Clock::unix_now()).map_err(io::Error::other)?;
        let until = format_date(issued.expires);
        append_file_line(
            output,
            &cert,
            &format!("new CA certificate, expires {until}; give it to all peers"),
        );
        append_file_line(
            output,
            &key,
            "CA private key; keep it secret, as it can sign for any name",
        );
        save(&issued, &cert, &key)?;
        return Ok(authority);
    }
    if key.try_exists().is_ok_and(|exists| !exists) {
        let why = format!(
            "{} does not exist, so the CA in {} cannot sign here; request the certificate from \
             that CA, or create a separate CA with another --dir",
            key.display(),
            cert.display()
        );
        return Err(io::Error::new(io::ErrorKind::NotFound, why).into());
    }
    let read = |file: &Path| {
        text::read(file, KEY_FILE_MAX).map_err(|why| file_error(file, &io::Error::other(why)))
    };
    Authority::from_pem(&read(&cert)?, &read(&key)?, Clock::unix_now()).map_err(|wrong| {
        let (file, why) = match wrong {
            InvalidCaFile::Cert(why) => (&cert, why),
            InvalidCaFile::Key(why) => (&key, why),
        };
        Refusal(format!("{}: {why}", file.display())).into()
    })
}

fn save(issued: &IssuedCertificate, cert: &Path, key: &Path) -> io::Result<()> {
    write_atomically(key, &issued.key, true).map_err(|error| file_error(key, &error))?;
    write_atomically(cert, &issued.cert, false).map_err(|error| file_error(cert, &error))
}

fn file_error(file: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", file.display()))
}

fn append_file_line(output: &mut String, file: &Path, what: &str) {
    let _ = writeln!(output, "{:<24} {what}", file.display().to_string());
}

/// Formats a Unix time as a UTC date.
fn format_date(seconds: u64) -> String {
    let at = i64::try_from(seconds).ok().and_then(|at| jiff::Timestamp::from_second(at).ok());
    at.map(|at| at.strftime("%Y-%m-%d").to_string()).unwrap_or_default()
}

const SERVER: &str = "server";
const CLIENT: &str = "client";
const CA: &str = "ca";
const NAME_ARG: &str = "name";
const DIR_ARG: &str = "dir";
const CURRENT_DIR: &str = ".";
const DAYS_ARG: &str = "days";
const FORCE_ARG: &str = "force";
const CA_CERT_FILE: &str = "ca.pem";
const CA_KEY_FILE: &str = "ca.key";

const HELP: &str = "\
Creating the first certificate also creates a CA. Give ca.pem to every peer that must trust the
certificates, and keep ca.key secret.

Examples:
  pico cert server localhost 127.0.0.1
  pico cert server pico.example.com '*.pico.example.com' --dir /etc/pico
  pico cert client my-laptop
  pico cert server pico.example.com --force
      Renew for another year. A running server reloads the certificate within 10s";
