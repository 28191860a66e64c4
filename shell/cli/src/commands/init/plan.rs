//! The texts that `pico init` produces: the configuration file and the instructions.

use super::web_server::{HTTPS_PORT, ListeningSockets, WebServer};
use super::{
    ACME_DIRECTORY_KEY, ACME_EMAIL_KEY, ACME_ROOT_CAS_KEY, ADMIN_ADDRESS_KEY, DNS_ADDRESS_KEY,
    DNS_COMMAND_KEY, GOSSIP_ADDRESS_KEY, PROXY_ADDRESS_KEY, PROXY_PORTS_KEY, REDIRECT_ADDRESS_KEY,
    UPSTREAM_ADDRESS_KEY, caddy, machine, nginx,
};
use crate::commands::cert::shell_quote_path;
use crate::commands::local_node::{FILE_NAME, SYSTEM_DIRECTORY, https_url};
use crate::commands::sudo;
use std::collections::BTreeMap;
use std::env;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// The choices for a new server.
pub(super) struct Plan {
    pub(super) domain: String,
    /// The absolute path of the directory for the files.
    pub(super) directory: PathBuf,
    /// The public addresses of this machine, as far as they are known.
    pub(super) public_addresses: Vec<IpAddr>,
    /// This machine's private address, if IPv4 clients reach it through NAT.
    pub(super) address_behind_nat: Option<IpAddr>,
    /// Whether the server will run in a container, which has no service manager.
    pub(super) is_in_container: bool,
    pub(super) web_server: WebServer,
    pub(super) listeners: ListeningSockets,
    /// The values of the configuration keys that flags can set.
    pub(super) config_values: BTreeMap<&'static str, String>,
}

impl Plan {
    /// Returns whether the files are for the systemd service.
    pub(super) fn is_system_service(&self) -> bool {
        self.directory == Path::new(SYSTEM_DIRECTORY)
    }

    /// Returns whether the node obtains certificates.
    pub(super) fn uses_acme(&self) -> bool {
        self.web_server != WebServer::Caddy
    }

    /// Returns the value of a key, which is empty if the key is not set.
    pub(super) fn config_value(&self, key: &str) -> &str {
        self.config_values.get(key).map_or("", String::as_str)
    }

    /// Returns the directory in which nginx finds the certificates.
    pub(super) fn export_directory(&self) -> PathBuf {
        self.state_directory().join("certificates")
    }

    pub(super) fn state_directory(&self) -> PathBuf {
        if self.is_system_service() { "/var/lib/pico".into() } else { self.directory.join("state") }
    }

    /// Returns the contents of the configuration file.
    pub(super) fn render_config(&self) -> String {
        let line = |key: &str| self.config_line(key);
        let path = |name: &str| quote_yaml(&self.directory.join(name).display().to_string());
        let domain = &self.domain;
        let tokens = path(TOKEN_KEYS);
        let cluster = path(CLUSTER_KEYS);
        let state = quote_yaml(&self.state_directory().display().to_string());
        let acme = self.acme_section();
        let proxy = self.proxy_section();
        let public_url = https_url(&format!("*.{domain}"), self.public_port());
        let upstream = line(UPSTREAM_ADDRESS_KEY);
        let admin = line(ADMIN_ADDRESS_KEY);
        let gossip = match line(GOSSIP_ADDRESS_KEY).as_str() {
            "" => "#gossip:\n#  bind-addr: 10.0.0.1:8004\n".to_owned(),
            line => format!("gossip:\n{line}"),
        };
        format!(
            r#"# Pico server for {domain}. Run `pico config reference` to list all keys.

{acme}{proxy}  public-url: "{public_url}"
  agents: true
  # Invited users can see and manage their own endpoints on this port.
  tenant-api: true

# Agents need a token from `pico invite`. This port is only for agents on this machine.
upstream:
{upstream}  auth:
    keys-file: {tokens}

# `pico status` and `pico revoke` sign their own admin token with this key.
admin:
{admin}  auth:
    keys-file: {tokens}

# Users, rules, revocations and certificates are kept here. Without them, nobody is admitted.
state-dir: {state}
require-state: true

# For more nodes, list all of them in `join`, and bind gossip to each node's own address.
cluster:
  keys-file: {cluster}
#  join: ["10.0.0.1:8004", "10.0.0.2:8004"]
{gossip}"#
        )
    }

    fn acme_section(&self) -> String {
        if !self.uses_acme() {
            return String::new();
        }
        let domain = &self.domain;
        let line = |key| self.config_line(key);
        let mut keys = [ACME_EMAIL_KEY, ACME_DIRECTORY_KEY, ACME_ROOT_CAS_KEY, "acme.profile"]
            .map(line)
            .concat();
        if self.web_server == WebServer::Nginx {
            let directory = quote_yaml(&self.export_directory().display().to_string());
            let _ =
                writeln!(keys, "  # nginx reads the certificates here.\n  export-dir: {directory}");
        }
        let dns = line(DNS_ADDRESS_KEY) + &line(DNS_COMMAND_KEY);
        format!(
            r#"# Certificates are obtained and renewed automatically.
acme:
  domains: ["{domain}", "*.{domain}"]
  accept-terms: true
{keys}  # The wildcard certificate requires DNS challenges.
  dns:
{dns}
"#
        )
    }

    /// Returns the start of the `proxy` section, which says how clients reach the node.
    fn proxy_section(&self) -> String {
        let mut keys =
            self.config_line(PROXY_ADDRESS_KEY) + &self.config_line(REDIRECT_ADDRESS_KEY);
        keys += "  # TCP and UDP endpoints can get public ports from this range.\n";
        keys += &Some(self.config_line(PROXY_PORTS_KEY))
            .filter(|line| !line.is_empty())
            .unwrap_or("#  ports: \":20000-29999\"\n".into());
        let redirects = self.config_values.contains_key(REDIRECT_ADDRESS_KEY);
        let Some(name) = self.web_server.proxy_name() else {
            let more = if redirects { " The HTTP port redirects to it." } else { "" };
            return format!("# Clients and agents share the HTTPS port.{more}\nproxy:\n{keys}");
        };
        if redirects {
            let _ = writeln!(keys, "  redirect-port: {HTTPS_PORT}");
        }
        let is_v6 = self.config_value(PROXY_ADDRESS_KEY).starts_with('[');
        let peer = if is_v6 { "::1" } else { "127.0.0.1" };
        format!(
            "# {name} terminates TLS, and forwards clients and agents with their addresses.\n\
             proxy:\n{keys}  trusted-proxies: [\"{peer}\"]\n"
        )
    }

    /// Formats a key for its section, if it is set.
    fn config_line(&self, key: &str) -> String {
        let Some(value) = self.config_values.get(key) else { return String::new() };
        let name = key.rsplit('.').next().unwrap_or_default();
        format!("{}{name}: {}\n", "  ".repeat(key.matches('.').count()), quote_yaml(value))
    }

    /// Returns the steps that remain after the files `names` were written.
    pub(super) fn instructions(&self, names: &[&str]) -> String {
        let names = names.join(", ");
        let directory = self.directory.display();
        let is_here = env::current_dir().is_ok_and(|here| here == self.directory);
        let file = if is_here {
            FILE_NAME.into()
        } else {
            shell_quote_path(&self.directory.join(FILE_NAME))
        };
        let config = if is_here { String::new() } else { format!(" --config {file}") };
        let install = format!("{} service install{config}", sudo::pico_as_root());
        let (start, pico, config) = if self.is_system_service() && !self.is_in_container {
            (
                unit_start_command().unwrap_or_else(|| install.clone()),
                sudo::pico_as_root(),
                String::new(),
            )
        } else {
            (format!("pico server --config {file}"), "pico".into(), config)
        };
        let records = self.dns_records();
        let ports = self.describe_public_ports();
        let notes = self.notes();
        let at_boot = if self.is_in_container {
            format!("\n   {CONTAINER_START_ADVICE}\n")
        } else if self.is_system_service() {
            String::new()
        } else {
            format!("\n   To run it now and at every boot instead: {install}\n")
        };
        let status = format!("{pico} status certificates{config}");
        let (connect, last) = match self.web_server {
            WebServer::Nginx => (format!("3. {}\n", nginx::setup_instructions(self, &status)), 4),
            WebServer::Caddy => (format!("3. {}\n", caddy::setup_instructions(self)), 4),
            WebServer::None | WebServer::Other => (String::new(), 3),
        };
        let domain = &self.domain;
        let placement = self.describe_web_server_setup();
        let second_node = self.second_node_instructions();
        format!(
            "\
Wrote {names} to {directory}.
{placement}
1. Create these DNS records:

{records}
2. Open the ports {ports}, and start the server:

     {start}
{at_boot}{notes}
{connect}{last}. Check the setup, and invite a user:

     {pico} doctor{config}
     {pico} invite alice{config}

   For yourself, add --plain-names to get git.{domain} instead of alice-git.{domain}.

{second_node}"
        )
    }

    /// Explains how Pico shares the machine with a web server.
    fn describe_web_server_setup(&self) -> String {
        let Some(name) = self.web_server.proxy_name() else {
            if self.web_server == WebServer::None {
                return String::new();
            }
            return format!(
                "\nPico leaves the ports of the other web server alone, and serves {}.\nTo run \
                 behind that server instead, remove these files, and pass --web-server nginx or \
                 caddy.\n",
                https_url(&format!("*.{}", self.domain), self.public_port())
            );
        };
        format!(
            "\nPico runs behind {name}, which keeps the ports 80 and 443. If {name} runs in a \
             container, or to\ngive Pico a port of its own, remove these files, and pass \
             --web-server other.\n"
        )
    }

    fn second_node_instructions(&self) -> String {
        if self.web_server.proxy_name().is_some() || self.is_in_container {
            return String::new();
        }
        let owner = if self.is_system_service() { " and owner" } else { "" };
        format!(
            "\
To add a second node, which shares the certificates and accepts the same invites:

   - Copy the files above to the same directory on that machine, with their mode{owner}.
   - On both nodes, set cluster.join and gossip.bind-addr as shown at the end of {FILE_NAME}.
   - Open the gossip port (TCP and UDP) between them. Restart this node, then start the new one.
   - Add the new node's address to the DNS records."
        )
    }

    /// Formats the DNS records as in a zone file.
    fn dns_records(&self) -> String {
        let domain = &self.domain;
        let record = |ip: &IpAddr| (if ip.is_ipv4() { "A" } else { "AAAA" }, ip.to_string());
        let mut addresses: Vec<_> = self.public_addresses.iter().map(record).collect();
        let lacks_ipv4 =
            self.address_behind_nat.is_some() && !self.public_addresses.iter().any(IpAddr::is_ipv4);
        if addresses.is_empty() || lacks_ipv4 {
            addresses.insert(0, ("A", "<this machine's public IP address>".into()));
        }
        let zone = format!("_acme-challenge.{domain}.");
        let mut text = String::new();
        let width = zone.len();
        for name in [format!("{domain}."), format!("*.{domain}.")] {
            for (kind, address) in &addresses {
                let _ = writeln!(text, "     {name:<width$}  {kind:<4}  {address}");
            }
        }
        if self.config_values.contains_key(DNS_ADDRESS_KEY) {
            let _ = writeln!(text, "     {zone}  NS    {domain}.");
        }
        text
    }

    fn describe_public_ports(&self) -> String {
        let web = match (self.web_server.proxy_name(), self.config_values.get(REDIRECT_ADDRESS_KEY))
        {
            (Some(_), _) => "443 and 80 (TCP)".into(),
            (None, Some(http)) => format!("{} and {} (TCP)", self.public_port(), parse_port(http)),
            (None, None) => format!("{} (TCP)", self.public_port()),
        };
        let dns =
            self.config_values.get(DNS_ADDRESS_KEY).map(|address| parse_port(address).to_string());
        let public = self
            .config_values
            .get(PROXY_PORTS_KEY)
            .and_then(|range| range.rsplit(':').next())
            .map(String::from);
        match dns.into_iter().chain(public).reduce(|dns, public| format!("{dns} and {public}")) {
            Some(both) => format!("{web} and {both} (UDP and TCP)"),
            None => web,
        }
    }

    /// Returns the advice that applies only to some machines.
    fn notes(&self) -> String {
        let mut text = String::new();
        if self.is_in_container {
            let _ = writeln!(text, "\n   {CONTAINER_NETWORK_ADVICE}");
        } else if let Some(own) = self.address_behind_nat {
            let _ = writeln!(
                text,
                "\n   This machine is behind NAT. The A records need the public address, and the \
                 router or\n   cloud provider must forward these ports to {own}."
            );
        }
        let lowest = machine::lowest_permitted_port();
        let is_low = |(key, address): (&&str, &String)| {
            key.ends_with("-addr") && parse_port(address) < lowest
        };
        if !self.is_system_service() && self.config_values.iter().any(is_low) {
            let remedy = if self.is_in_container {
                "--sysctl net.ipv4.ip_unprivileged_port_start=0".into()
            } else {
                let program = env::current_exe().unwrap_or_else(|_| "pico".into());
                format!("sudo setcap cap_net_bind_service=+ep {}", shell_quote_path(&program))
            };
            let _ = writeln!(text, "\n   Ports below {lowest} need root, or: {remedy}");
        }
        if let Some(address) =
            self.config_values.get(DNS_ADDRESS_KEY).filter(|address| !address.starts_with(':'))
        {
            let _ =
                writeln!(text, "\n   {DNS_ADDRESS_KEY} is {address}. Change it on other nodes.");
        }
        text
    }

    /// Returns the port to which clients and agents connect.
    fn public_port(&self) -> u16 {
        self.web_server
            .proxy_name()
            .map_or_else(|| parse_port(self.config_value(PROXY_ADDRESS_KEY)), |_| HTTPS_PORT)
    }
}

/// Returns the command that starts the server's unit, if the package or the user has installed one.
fn unit_start_command() -> Option<String> {
    let mut units = ["/etc", "/usr/lib"]
        .iter()
        .map(|directory| format!("{directory}/systemd/system/pico-server.service"));
    let text = units.find_map(|unit| std::fs::read_to_string(unit).ok())?;
    let sudo = sudo::prefix();
    text.contains("server.env").then(|| {
        format!("{sudo}systemctl enable pico-server && {sudo}systemctl restart pico-server")
    })
}

/// Indents lines that the user copies from the instructions.
pub(super) fn indent(text: &str) -> String {
    text.lines().map(|line| format!("     {line}").trim_end().to_owned() + "\n").collect()
}

/// Returns the port of a listen address, or 0 if it has none.
pub(super) fn parse_port(address: &str) -> u16 {
    address.rsplit(':').next().and_then(|port| port.parse().ok()).unwrap_or(0)
}

/// Quotes a value for YAML, which accepts JSON strings.
fn quote_yaml(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

const CONTAINER_START_ADVICE: &str = "Make that the command of a container with the same volume, \
    and run the commands\n   below in that container, as with docker exec.";
const CONTAINER_NETWORK_ADVICE: &str =
    "Publish these ports of the container. The A records need the host's public address.";

pub(super) const TOKEN_KEYS: &str = "tokens.keys";
pub(super) const CLUSTER_KEYS: &str = "cluster.keys";
