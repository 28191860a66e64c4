//! `pico init`: writes the configuration and keys of a new server.

mod caddy;
mod files;
mod machine;
mod nginx;
mod plan;
mod web_server;

use super::confirmation::{agrees_to, is_interactive};
use super::invite_format::{read_certificates, to_pem};
use super::local_node::{CA_FILE_NAME, FILE_NAME};
use super::{file_option, flag, option, public_address};
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint, value_parser};
use files::NewFile;
use pico_core::gossip::Key;
use pico_core::internal::acme::{is_private, parse_certificate_name};
use pico_io::config::{Refusal, SECURITY_LEVEL_KEY, SERVER_KEYS, validate};
use pico_io::driver::process;
use pico_io::http_client::Url;
use pico_io::log;
use pico_io::run::Failure;
use pico_io::sys::interfaces;
use plan::{CLUSTER_KEYS, Plan, TOKEN_KEYS};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{self, PathBuf};
use web_server::{HTTP_PORT, HTTPS_PORT, ListeningSockets, WebServer};

/// The flags that set the configuration key of the same name: the key, the value's placeholder,
/// and the help.
const CONFIG_KEY_FLAGS: [(&str, &str, &str); 12] = [
    (
        PROXY_PORTS_KEY,
        "PORTS",
        "Public ports for TCP and UDP, as in 20000-29999,51820 [default: none]",
    ),
    (ACME_EMAIL_KEY, "ADDRESS", "Contact address for the CA (optional)"),
    (ACME_DIRECTORY_KEY, "URL", "Directory URL of the ACME CA [default: Let's Encrypt]"),
    (ACME_ROOT_CAS_KEY, "FILE", "CAs to trust for that URL"),
    ("acme.profile", "NAME", "Certificate profile, such as shortlived"),
    (DNS_COMMAND_KEY, "COMMAND", "Program that publishes DNS challenges, instead of port 53"),
    (DNS_ADDRESS_KEY, "HOST:PORT", "Address for DNS challenges [default: :53]"),
    (PROXY_ADDRESS_KEY, "HOST:PORT", "Address for HTTPS and agents [default: :443]"),
    (REDIRECT_ADDRESS_KEY, "HOST:PORT", "Address for plain HTTP [default: :80]"),
    (UPSTREAM_ADDRESS_KEY, "HOST:PORT", "Address for local agents [default: 127.0.0.1:8002]"),
    (ADMIN_ADDRESS_KEY, "HOST:PORT", "Address of the admin port [default: 127.0.0.1:8003]"),
    (GOSSIP_ADDRESS_KEY, "HOST:PORT", "Address for other nodes [default: 127.0.0.1:8004]"),
];

pub(super) fn command() -> Command {
    let domain =
        Arg::new(DOMAIN_ARG).value_name("DOMAIN").required(true).value_parser(parse_domain);
    Command::new("init")
        .about("Write the configuration and keys of a new server with automatic HTTPS")
        .after_help(format!("{EXAMPLES}\n\nUse --help to list the options for ports and the CA."))
        .after_long_help(format!("{NOTES}\n\n{EXAMPLES}"))
        .args([
            domain.help("Domain of the server; endpoints get the names under it"),
            option(
                DIR_ARG,
                "DIR",
                "Directory for the files; /etc/pico sets up the systemd service",
            )
            .value_hint(ValueHint::DirPath)
            .value_parser(super::creatable_path_parser())
            .default_value("."),
            flag(ACCEPT_TERMS_ARG, "Agree to the CA's terms of service").alias("acme.accept-terms"),
            option(ADDRESS_ARG, "IP", "Public address for the DNS records [default: detected]")
                .value_parser(value_parser!(IpAddr))
                .action(ArgAction::Append),
            option(WEB_SERVER_ARG, "NAME", "Program that has ports 80 and 443 [default: detected]")
                .value_parser(WebServer::NAMES),
        ])
        .args(
            CONFIG_KEY_FLAGS
                .map(|(key, shown, help)| option(key, shown, help).hide_short_help(true)),
        )
        .mut_arg(ACME_EMAIL_KEY, |email| {
            email.long("email").alias(ACME_EMAIL_KEY).hide_short_help(false)
        })
        .mut_arg(PROXY_PORTS_KEY, |ports| {
            ports.long("ports").alias(PROXY_PORTS_KEY).hide_short_help(false)
        })
        // Existing scripts pass this flag, which has no effect.
        .arg(
            Arg::new(SECURITY_LEVEL_KEY)
                .long(SECURITY_LEVEL_KEY)
                .value_parser(["1", "2", "3"])
                .hide(true),
        )
        .mut_arg(DNS_COMMAND_KEY, |command| command.conflicts_with(DNS_ADDRESS_KEY))
        .arg(
            file_option(ISSUER_CA_ARG, "Root certificate of a private CA, to include in invites")
                .hide_short_help(true),
        )
}

pub(super) fn run(matches: &ArgMatches) -> Result<(), Failure> {
    let mut plan = build_plan(matches)?;
    let mut files = Vec::new();
    for name in [TOKEN_KEYS, CLUSTER_KEYS] {
        files.push(NewFile::secret(name, Key::new(process::random_bytes()?).reveal() + "\n"));
    }
    if let Some(file) = matches.get_one::<PathBuf>(ISSUER_CA_ARG) {
        let all =
            read_certificates(file).map_err(|why| Refusal(format!("--{ISSUER_CA_ARG}: {why}")))?;
        if read_certificates(&plan.directory.join(CA_FILE_NAME)).ok().as_ref() != Some(&all) {
            files.push(NewFile::public(CA_FILE_NAME, to_pem(&all)));
        }
    }
    if plan.is_system_service() {
        let line = format!("PICO_CONFIG={}\n", plan.directory.join(FILE_NAME).display());
        files.push(NewFile::public("server.env", line));
    }
    files.extend(match plan.web_server {
        WebServer::Nginx => nginx::files(&plan),
        WebServer::Caddy => caddy::files(&plan),
        WebServer::None | WebServer::Other => Vec::new(),
    });
    let names = [FILE_NAME].into_iter().chain(files.iter().map(|file| file.name));
    files::check_absent(&plan.directory, names)?;
    let owner = plan.is_system_service().then(files::service_user_id).transpose()?;
    // This precedes the questions, whose answers are checked as they are given.
    check_configuration(&plan, &files)?;
    if plan.uses_acme() && !matches.get_flag(ACCEPT_TERMS_ARG) {
        prompt_email_and_terms(&mut plan)?;
    }
    files.insert(0, NewFile::public(FILE_NAME, plan.render_config()));
    files::create(&plan.directory, &files, &plan.state_directory(), owner)?;
    let names: Vec<_> = files.iter().map(|file| file.name).collect();
    log::write_stdout(&plan.instructions(&names))?;
    if !plan.uses_acme() {
        let is_unused =
            |key: &&str| !plan.config_values.contains_key(key) && matches.contains_id(key);
        for key in CONFIG_KEY_FLAGS.map(|(key, ..)| key).into_iter().filter(is_unused) {
            log::write_stderr(&format!("warning: {key} is not set, because Caddy handles HTTPS"));
        }
    } else if is_private(&plan.domain) && !plan.config_values.contains_key(ACME_DIRECTORY_KEY) {
        log::write_stderr(&format!(
            "warning: Let's Encrypt issues no certificate for {}, which is not a public name; set \
             acme.directory to a private CA",
            plan.domain
        ));
    }
    let ca_file = plan.directory.join(CA_FILE_NAME);
    if plan.config_values.contains_key(ACME_ROOT_CAS_KEY) && !ca_file.exists() {
        log::write_stderr(&format!(
            "warning: --{ACME_ROOT_CAS_KEY} verifies the CA's directory, and may not be the root \
             of the issued certificates, which users must trust; if it is not, save that root as \
             {} (as --{ISSUER_CA_ARG} does)",
            ca_file.display()
        ));
    }
    Ok(())
}

/// Loads the configuration as the server will, which finds the conflicts between keys.
fn check_configuration(plan: &Plan, other_files: &[NewFile]) -> Result<(), Refusal> {
    let file = plan.directory.join(FILE_NAME);
    let mut new_files = vec![(file.clone(), plan.render_config())];
    for other in other_files {
        new_files.push((plan.directory.join(other.name), other.text.clone()));
    }
    let errors = match validate::server(&file, new_files) {
        Ok(warnings) => {
            for warning in warnings {
                log::write_stderr(&format!("warning: {warning}"));
            }
            return Ok(());
        }
        Err(errors) => errors,
    };
    let message = Refusal::from_errors(&errors);
    // The user can install the program after this command, without changing the configuration.
    if errors.iter().all(|error| error.key == DNS_COMMAND_KEY) {
        log::write_stderr(&format!("warning: {message}"));
        return Ok(());
    }
    Err(Refusal(format!("{message}\nthe server would not start, so no file was written")))
}

/// Validates the flags and fills in the defaults.
fn build_plan(matches: &ArgMatches) -> Result<Plan, Failure> {
    let mut keys = BTreeMap::new();
    for (key, ..) in CONFIG_KEY_FLAGS {
        let Some(text) = matches.get_one::<String>(key) else { continue };
        let flag = if [ACME_EMAIL_KEY, PROXY_PORTS_KEY].contains(&key) {
            key.rsplit('.').next().unwrap_or(key)
        } else {
            key
        };
        keys.insert(
            key,
            validate_value(key, text).map_err(|why| Refusal(format!("--{flag}: {why}")))?,
        );
    }
    let directory = matches.get_one::<PathBuf>(DIR_ARG).cloned().unwrap_or_default();
    let directory = directory.canonicalize().or_else(|_| path::absolute(&directory))?;
    let directory: PathBuf = directory.components().collect();
    let text = directory.to_str().ok_or_else(|| "expected a path in UTF-8".to_owned());
    text.and_then(check_literal).map_err(|why| Refusal(format!("--{DIR_ARG}: {why}")))?;
    let given = matches.get_many::<IpAddr>(ADDRESS_ARG).unwrap_or_default();
    let mut addresses: Vec<_> = given.copied().collect();
    let mut behind_nat = public_address::address_behind_nat();
    let domain = matches.get_one::<String>(DOMAIN_ARG).cloned().unwrap_or_default();
    let listeners = ListeningSockets::read();
    let web_server = match matches.get_one::<String>(WEB_SERVER_ARG) {
        Some(name) => WebServer::from_name(name),
        None if keys.contains_key(PROXY_ADDRESS_KEY) => WebServer::None,
        None if keys.contains_key(REDIRECT_ADDRESS_KEY)
            && listeners.addresses_on(HTTPS_PORT).is_empty() =>
        {
            WebServer::None
        }
        None => WebServer::detect(&listeners, &domain),
    };
    if web_server == WebServer::Nginx {
        nginx::check_literal_path(&directory)
            .map_err(|why| Refusal(format!("--{DIR_ARG}: {why}")))?;
    }
    if addresses.is_empty() {
        addresses = public_address::detect();
        if web_server == WebServer::Nginx {
            // An AAAA record must not lead to an address on which nginx does not listen.
            let has_ipv6 =
                nginx::listen_addresses(&listeners, HTTPS_PORT, true).iter().any(IpAddr::is_ipv6);
            addresses.retain(|ip| ip.is_ipv4() || has_ipv6);
        }
    } else {
        let own = interfaces::addresses().unwrap_or_default();
        behind_nat.take_if(|_| addresses.iter().all(|ip| ip.is_ipv6() || own.contains(ip)));
    }
    choose_ports(&mut keys, web_server, &listeners)?;
    Ok(Plan {
        domain,
        directory,
        public_addresses: addresses,
        address_behind_nat: behind_nat,
        is_in_container: machine::is_container_command(),
        web_server,
        listeners,
        config_values: keys,
    })
}

/// Adds the listen addresses that no flag has set, and removes the keys that do not apply.
fn choose_ports(
    keys: &mut BTreeMap<&'static str, String>,
    web_server: WebServer,
    listeners: &ListeningSockets,
) -> Result<(), Refusal> {
    if !keys.contains_key(DNS_COMMAND_KEY) {
        keys.entry(DNS_ADDRESS_KEY).or_insert_with(|| ":53".to_owned());
    }
    let (proxy, redirect) = match web_server {
        WebServer::None => (format!(":{HTTPS_PORT}"), Some(format!(":{HTTP_PORT}"))),
        // Port 443 is the better choice if the other program has only port 80.
        WebServer::Other
            if listeners.addresses_on(HTTPS_PORT).is_empty()
                && !listeners.addresses_on(HTTP_PORT).is_empty() =>
        {
            (format!(":{HTTPS_PORT}"), None)
        }
        WebServer::Other => (format!(":{}", listeners.find_free_port(8443, 8444)), None),
        WebServer::Nginx | WebServer::Caddy => {
            let proxy = listeners.find_free_port(8001, 8006);
            let redirect = listeners.find_free_port(8005, proxy.max(8005).saturating_add(1));
            (format!("127.0.0.1:{proxy}"), Some(format!("127.0.0.1:{redirect}")))
        }
    };
    keys.entry(PROXY_ADDRESS_KEY).or_insert(proxy);
    if let Some(redirect) = redirect {
        keys.entry(REDIRECT_ADDRESS_KEY).or_insert(redirect);
    }
    keys.entry(UPSTREAM_ADDRESS_KEY).or_insert_with(|| "127.0.0.1:8002".to_owned());
    if web_server == WebServer::Caddy {
        keys.retain(|key, _| !key.starts_with("acme.") && *key != REDIRECT_ADDRESS_KEY);
    }
    let Some(name) = web_server.proxy_name() else { return Ok(()) };
    // Unlike the proxy port, the public ports are not behind the web server.
    if let Some(range) = keys.get_mut(PROXY_PORTS_KEY).filter(|range| !range.contains(':')) {
        range.insert(0, ':');
    }
    for key in [PROXY_ADDRESS_KEY, REDIRECT_ADDRESS_KEY] {
        let is_loopback = |text: &String| {
            text.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback())
        };
        if !keys.get(key).is_none_or(is_loopback) {
            return Err(Refusal(format!(
                "--{key}: behind {name}, expected a loopback address such as 127.0.0.1:8001; for a \
                 public port, pass --{WEB_SERVER_ARG} other"
            )));
        }
    }
    Ok(())
}

/// Checks a value as the server will, and returns the text for the configuration file.
fn validate_value(key: &str, text: &str) -> Result<String, String> {
    check_literal(text)?;
    SERVER_KEYS.check_value(key, text)?;
    if key.ends_with("-addr") && plan::parse_port(text) == 0 {
        return Err("expected a port from 1 to 65535".into());
    }
    if key == ACME_DIRECTORY_KEY && !(text.starts_with("https://") && Url::parse(text).is_ok()) {
        return Err("expected an https:// URL".into());
    }
    if key == ACME_ROOT_CAS_KEY {
        read_certificates(text.as_ref())?;
    }
    // The server may run in another working directory.
    if key == ACME_ROOT_CAS_KEY || key == DNS_COMMAND_KEY && text.starts_with("./") {
        return Ok(path::absolute(text).map_err(|why| why.to_string())?.display().to_string());
    }
    Ok(text.to_owned())
}

/// Checks that the configuration file can hold `text` unchanged.
fn check_literal(text: &str) -> Result<(), String> {
    if text.is_empty() || text.contains("${") || text.contains(char::is_control) {
        return Err("expected a value that is not empty, and has no ${ or control character".into());
    }
    Ok(())
}

/// Asks for the email address and for agreement to the CA's terms, which has no default.
fn prompt_email_and_terms(plan: &mut Plan) -> Result<(), Failure> {
    let terms = match plan.config_values.get(ACME_DIRECTORY_KEY) {
        Some(url) => format!("the terms of service of the CA at {url}"),
        None => "Let's Encrypt's Subscriber Agreement (https://letsencrypt.org/repository/)".into(),
    };
    let refusal = || {
        let fix = format!("to agree, pass --{ACCEPT_TERMS_ARG}");
        Refusal(format!("certificates require that you agree to {terms}; {fix}")).into()
    };
    if !is_interactive() {
        return Err(refusal());
    }
    while !plan.config_values.contains_key(ACME_EMAIL_KEY) {
        let email = log::prompt("Email address for the CA (optional): ")?;
        if email.is_empty() {
            break;
        }
        match validate_value(ACME_EMAIL_KEY, &email) {
            Ok(email) => plan.config_values.extend([(ACME_EMAIL_KEY, email)]),
            Err(why) => log::write_stderr(&why),
        }
    }
    if agrees_to(&format!("Do you agree to {terms}?"))? { Ok(()) } else { Err(refusal()) }
}

fn parse_domain(text: &str) -> Result<String, String> {
    let name = parse_certificate_name(text)?;
    match name.strip_prefix("*.") {
        Some(domain) => Err(format!("expected the domain without a wildcard: {domain}")),
        None => parse_certificate_name(&format!("*.{name}")).map(|_| name),
    }
}

const DOMAIN_ARG: &str = "domain";
const DIR_ARG: &str = "dir";
const ACCEPT_TERMS_ARG: &str = "accept-terms";
const ADDRESS_ARG: &str = "address";
const WEB_SERVER_ARG: &str = "web-server";
const ISSUER_CA_ARG: &str = "issuer-ca";
const ACME_EMAIL_KEY: &str = "acme.email";
const ACME_DIRECTORY_KEY: &str = "acme.directory";
const ACME_ROOT_CAS_KEY: &str = "acme.root-cas";
const DNS_COMMAND_KEY: &str = "acme.dns.command";
const DNS_ADDRESS_KEY: &str = "acme.dns.bind-addr";
const PROXY_ADDRESS_KEY: &str = "proxy.bind-addr";
const PROXY_PORTS_KEY: &str = "proxy.ports";
const REDIRECT_ADDRESS_KEY: &str = "proxy.redirect-addr";
const UPSTREAM_ADDRESS_KEY: &str = "upstream.bind-addr";
const ADMIN_ADDRESS_KEY: &str = "admin.bind-addr";
const GOSSIP_ADDRESS_KEY: &str = "gossip.bind-addr";

const NOTES: &str = "\
Writes pico.yaml, tokens.keys and cluster.keys, and prints the DNS records to create. It never
overwrites a file and contacts no other machine. On a terminal, it asks for an email address and for
agreement to the CA's terms. With --accept-terms, it asks nothing.

If nginx or Caddy has port 80 or 443, Pico listens on loopback behind it, and the command prints the
lines for that web server. Beside any other program, Pico uses port 8443.";

const EXAMPLES: &str = "\
Examples:
  pico init example.com
  pico init example.com --ports 20000-29999
  pico init tunnels.example.com --accept-terms --email ops@example.com
  pico init tunnels.example.com --web-server caddy
  sudo \"$(command -v pico)\" init example.com --dir /etc/pico";
