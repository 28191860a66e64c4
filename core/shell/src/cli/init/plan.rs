//! The texts that `pico init` produces: the configuration file and the instructions.

use super::{
    ACME_ROOT_CAS, ADMIN_ADDRESS, DIRECTORY, DNS_ADDRESS, DNS_COMMAND, EMAIL, GOSSIP_ADDRESS,
    PROXY_ADDRESS, REDIRECT_ADDRESS, UPSTREAM_ADDRESS,
};
use crate::cli::cert::quoted;
use crate::cli::local_node::{FILE_NAME, SYSTEM_DIRECTORY, https_url};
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
    pub(super) addresses: Vec<IpAddr>,
    /// This machine's private address, if IPv4 clients reach it through NAT.
    pub(super) behind_nat: Option<IpAddr>,
    /// The values of the configuration keys that flags can set.
    pub(super) keys: BTreeMap<&'static str, String>,
}

impl Plan {
    /// Returns whether the files are for the systemd service.
    pub(super) fn is_system(&self) -> bool {
        self.directory == Path::new(SYSTEM_DIRECTORY)
    }

    /// Returns the contents of the configuration file.
    pub(super) fn configuration(&self) -> String {
        let line = |key: &str| {
            let Some(value) = self.keys.get(key) else { return String::new() };
            let name = key.rsplit('.').next().unwrap_or_default();
            format!("{}{name}: {}\n", "  ".repeat(key.matches('.').count()), quote(value))
        };
        let path = |name: &str| quote(&self.directory.join(name).display().to_string());
        let (domain, tokens, cluster) = (&self.domain, path(TOKEN_KEYS), path(CLUSTER_KEYS));
        let state = if self.is_system() { "/var/lib/pico".into() } else { path("state") };
        let acme = [EMAIL, DIRECTORY, ACME_ROOT_CAS, "acme.profile"].map(line).concat();
        let dns = line(DNS_ADDRESS) + &line(DNS_COMMAND);
        let proxy = line(PROXY_ADDRESS) + &line(REDIRECT_ADDRESS);
        let public_url = https_url(&format!("*.{domain}"), self.port(PROXY_ADDRESS));
        let (upstream, admin) = (line(UPSTREAM_ADDRESS), line(ADMIN_ADDRESS));
        let gossip = match line(GOSSIP_ADDRESS).as_str() {
            "" => "#gossip:\n#  bind-addr: 10.0.0.1:8004\n".to_owned(),
            line => format!("gossip:\n{line}"),
        };
        format!(
            r#"# Pico server for {domain}. Run `pico config reference` to list all keys.

# Certificates are obtained and renewed automatically.
acme:
  domains: ["{domain}", "*.{domain}"]
  accept-terms: true
{acme}  # The wildcard certificate requires DNS challenges.
  dns:
{dns}
# Clients and agents share the HTTPS port. The HTTP port redirects to it.
proxy:
{proxy}  public-url: "{public_url}"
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

# Certificates and revocations are kept here across restarts.
state-dir: {state}

# For more nodes, list all of them in `join`, and bind gossip to each node's own address.
cluster:
  keys-file: {cluster}
#  join: ["10.0.0.1:8004", "10.0.0.2:8004"]
{gossip}"#
        )
    }

    /// Returns the steps that remain after the files `names` were written.
    pub(super) fn instructions(&self, names: &[&str]) -> String {
        let (names, directory) = (names.join(", "), self.directory.display());
        let is_here = env::current_dir().is_ok_and(|here| here == self.directory);
        let file = if is_here { FILE_NAME.into() } else { quoted(&self.directory.join(FILE_NAME)) };
        let (start, sudo, config) = match (self.is_system(), is_here) {
            (true, _) => (START_SERVICE.into(), "sudo ", String::new()),
            (false, true) => (format!("pico server --config {file}"), "", String::new()),
            (false, false) => {
                (format!("pico server --config {file}"), "", format!(" --config {file}"))
            }
        };
        let (records, ports, notes) = (self.records(), self.ports(), self.notes());
        let owner = if self.is_system() { " and owner" } else { "" };
        format!(
            "\
Wrote {names} to {directory}.

1. Create these DNS records:

{records}
2. Open the ports {ports}, and start the server:

     {start}
{notes}
3. Check the setup, and invite a user:

     {sudo}pico doctor{config}
     {sudo}pico invite alice{config}

To add a second node, which shares the certificates and accepts the same invites:

   - Copy the files above to the same directory on that machine, with their mode{owner}.
   - On both nodes, set cluster.join and gossip.bind-addr as shown at the end of {FILE_NAME}.
   - Open the gossip port (TCP and UDP) between them. Restart this node, then start the new one.
   - Add the new node's address to the DNS records."
        )
    }

    /// Formats the DNS records as in a zone file.
    fn records(&self) -> String {
        let domain = &self.domain;
        let record = |ip: &IpAddr| (if ip.is_ipv4() { "A" } else { "AAAA" }, ip.to_string());
        let mut addresses: Vec<_> = self.addresses.iter().map(record).collect();
        let lacks_ipv4 = self.behind_nat.is_some() && !self.addresses.iter().any(IpAddr::is_ipv4);
        if addresses.is_empty() || lacks_ipv4 {
            addresses.insert(0, ("A", "<this machine's public IP address>".into()));
        }
        let zone = format!("_acme-challenge.{domain}.");
        let (mut text, width) = (String::new(), zone.len());
        for name in [format!("{domain}."), format!("*.{domain}.")] {
            for (kind, address) in &addresses {
                let _ = writeln!(text, "     {name:<width$}  {kind:<4}  {address}");
            }
        }
        if self.keys.contains_key(DNS_ADDRESS) {
            let _ = writeln!(text, "     {zone}  NS    {domain}.");
        }
        text
    }

    fn ports(&self) -> String {
        let web = format!("{} and {} (TCP)", self.port(PROXY_ADDRESS), self.port(REDIRECT_ADDRESS));
        match self.keys.get(DNS_ADDRESS) {
            Some(address) => format!("{web} and {} (UDP and TCP)", port(address)),
            None => web,
        }
    }

    /// Returns the advice that applies only to some machines.
    fn notes(&self) -> String {
        let mut text = String::new();
        if let Some(own) = self.behind_nat {
            let _ = writeln!(
                text,
                "\n   This machine is behind NAT. The A records need the public address, and the \
                 router or\n   cloud provider must forward these ports to {own}."
            );
        }
        let is_low =
            |(key, address): (&&str, &String)| key.ends_with("-addr") && port(address) < 1024;
        if !self.is_system() && !is_root() && self.keys.iter().any(is_low) {
            text += "\n   Ports below 1024 need root, or: sudo setcap cap_net_bind_service=+ep ";
            text += &(quoted(&env::current_exe().unwrap_or_else(|_| "pico".into())) + "\n");
        }
        if let Some(address) = self.keys.get(DNS_ADDRESS).filter(|it| !it.starts_with(':')) {
            let _ = writeln!(text, "\n   {DNS_ADDRESS} is {address}. Change it on other nodes.");
        }
        text
    }

    fn port(&self, key: &str) -> u16 {
        self.keys.get(key).map_or(0, |address| port(address))
    }
}

/// Returns the port of a listen address, or 0 if it has none.
pub(super) fn port(address: &str) -> u16 {
    address.rsplit(':').next().and_then(|port| port.parse().ok()).unwrap_or(0)
}

/// Quotes a value for YAML, which accepts JSON strings.
fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Returns whether this process is certain to be allowed to listen on any port.
fn is_root() -> bool {
    #[cfg(target_os = "linux")]
    return rustix::process::geteuid().is_root();
    #[cfg(not(target_os = "linux"))]
    true
}

pub(super) const TOKEN_KEYS: &str = "tokens.keys";
pub(super) const CLUSTER_KEYS: &str = "cluster.keys";
const START_SERVICE: &str =
    "sudo systemctl enable pico-server && sudo systemctl restart pico-server";
