//! The configuration of the node on this machine, for commands that the operator runs next to it.

use super::file_option;
use clap::{Arg, ArgMatches};
use pico_core::gossip::Key;
pub(super) use pico_io::config::private_ca::CA_FILE_NAME;
pub(super) use pico_io::config::{FILE_NAME, SYSTEM_DIRECTORY};
use pico_io::config::{Kind, Profile, Refusal, SERVER_KEYS, Server, Setting, Sources};
use pico_io::parse::address::format_host_port;
use pico_io::parse::cluster_keys::read_key_file;
use pico_io::parse::file_name;
use pico_io::sys::interfaces;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, io};

/// A node's configuration file. The files that it names are not opened until they are needed.
pub(super) struct LocalNode {
    pub(super) config_path: PathBuf,
    pub(super) server: Server,
    settings: Vec<Setting>,
    /// The node's working directory, or an empty path for the current one.
    working_directory: PathBuf,
}

/// Defines the flag that names the node's configuration file.
pub(super) fn config_flag() -> Arg {
    let help = "The node's configuration file [default: pico.yaml, here or in /etc/pico]";
    file_option(CONFIG_ARG, help)
}

impl LocalNode {
    /// Reads the file in `--config`, if that flag is present.
    pub(super) fn from_config_flag(matches: &ArgMatches) -> Result<Option<Self>, Refusal> {
        matches.get_one::<PathBuf>(CONFIG_ARG).map(|path| Self::read(path)).transpose()
    }

    /// Reads the first configuration file that exists in the usual places.
    pub(super) fn discover() -> Result<Option<Self>, Refusal> {
        let system = Path::new(SYSTEM_DIRECTORY);
        let usual = [FILE_NAME.into(), system.join(FILE_NAME), system.join("server.yaml")];
        let mut all = env::var_os("PICO_CONFIG").map(PathBuf::from).into_iter().chain(usual);
        all.find(|path| path.is_file()).map(|path| Self::read(&path)).transpose()
    }

    /// Reads the configuration file of the server that `pico service` has installed.
    pub(super) fn of_service() -> Result<Option<Self>, Refusal> {
        let read = |(file, directory): (PathBuf, _)| {
            Ok(Self { working_directory: directory, ..Self::read(&file)? })
        };
        super::service::installed_server_config().map(read).transpose()
    }

    /// Reads a file. Environment variables override it, as they do for `pico server`.
    fn read(path: &Path) -> Result<Self, Refusal> {
        let (server, settings) = SERVER_KEYS.parse(config_sources(path)?)?;
        Ok(Self {
            config_path: path.to_owned(),
            server,
            settings,
            working_directory: PathBuf::new(),
        })
    }

    /// Validates the configuration and opens the files that it names, as `pico config check` does.
    pub(super) fn load_and_validate(&self) -> Result<Server, Refusal> {
        Ok(Server::load(config_sources(&self.config_path)?, true)?.0)
    }

    /// Returns the value of a key as the operator wrote it, or `None` if the key is not set.
    pub(super) fn config_value(&self, key: &str) -> Option<&str> {
        let row = self.settings.iter().find(|row| row.key == key && row.from != "default")?;
        Some(row.value.as_str()).filter(|value| !value.is_empty())
    }

    /// Returns the URL of the ACME directory, which has a default.
    pub(super) fn acme_directory(&self) -> &str {
        let row = self.settings.iter().find(|row| row.key == "acme.directory");
        row.map_or("", |row| &row.value)
    }

    /// Returns the names in `acme.domains`.
    pub(super) fn acme_domains(&self) -> impl Iterator<Item = &str> {
        self.config_value("acme.domains").into_iter().flat_map(|all| all.split(',')).map(str::trim)
    }

    /// Returns the key that signs tokens for `port`, or `None` if the port has no keys file.
    pub(super) fn signing_key(&self, port: &str) -> Result<Option<Key>, Refusal> {
        let name = format!("{port}.auth.keys-file");
        let Some(file) = self.config_value(&name) else { return Ok(None) };
        let file = file_name::resolve(&self.working_directory, Path::new(file))
            .map_err(|why| Refusal(format!("{name}: {why}")))?;
        let keys = read_key_file(&name, &file).map_err(|why| {
            let is_denied = std::fs::File::open(&file)
                .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied);
            Refusal(if is_denied {
                format!("{why}; {}", super::sudo::privilege_advice())
            } else {
                why
            })
        })?;
        Ok(keys.first().copied())
    }

    /// Returns the file with the private CA that issues the node's certificates, if there is one.
    pub(super) fn private_ca(&self) -> Option<PathBuf> {
        Some(self.config_path.with_file_name(CA_FILE_NAME)).filter(|file| file.is_file())
    }

    /// Returns the value of `proxy.public-url`, which defaults to the first wildcard that has an
    /// automatic certificate.
    pub(super) fn public_url(&self) -> Option<String> {
        let configured =
            self.config_value("proxy.public-url").map(|url| url.trim_end_matches('/').into());
        configured.or_else(|| {
            let wildcard = self.acme_domains().find(|name| name.starts_with("*."))?;
            Some(https_url(
                wildcard,
                self.server.node.https_port.unwrap_or(self.server.proxy.port()),
            ))
        })
    }

    /// Returns the domain under which the node serves endpoints.
    pub(super) fn domain(&self) -> Option<String> {
        let url = self.public_url()?;
        Some(url.split_once("*.")?.1.split(':').next()?.to_owned())
    }

    /// Returns a profile without tokens that has the node's public URLs. `url` overrides the URL
    /// for agents. Returns `None` if that URL is unknown.
    pub(super) fn profile(&self, url: Option<&str>) -> Option<Profile> {
        let public_url = self.public_url();
        let proxy_url = public_url.as_ref().map(|url| url.replacen("*.", "", 1));
        let is_shared = self.server.node.agents_on_proxy_port;
        let url = match url {
            Some(url) => url.to_owned(),
            None if is_shared => proxy_url.clone()?,
            None => self.url("upstream", &self.domain()?, self.server.upstream.port()),
        };
        let proxy_url = proxy_url.filter(|_| !is_shared);
        Some(Profile { url, proxy_url, public_url, ..Profile::default() })
    }

    /// Returns whether the admin port listens on an address of this machine. A configuration file
    /// that was only found must not direct a token to another machine.
    pub(super) fn is_admin_port_local(&self) -> bool {
        let ip = reachable_address(self.server.admin).ip();
        ip.is_loopback() || interfaces::addresses().is_ok_and(|own| own.contains(&ip))
    }

    /// Returns whether the admin port is on this machine and accepts connections.
    pub(super) fn is_admin_port_open(&self) -> bool {
        let address = reachable_address(self.server.admin);
        self.is_admin_port_local()
            && std::net::TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_ok()
    }

    /// Returns the URL at which this machine reaches the port `name`, which listens on `bound`.
    pub(super) fn local_url(&self, name: &str, bound: SocketAddr) -> String {
        let address = reachable_address(bound);
        self.url(name, &address.ip().to_string(), address.port())
    }

    /// Returns the URL of the port `name` at `host` and `port`.
    pub(super) fn url(&self, name: &str, host: &str, port: u16) -> String {
        let is_on = |value: &str| !["false", "no", "off", "0"].contains(&&*value.to_lowercase());
        let has_tls = self.config_value(&format!("{name}.tls.cert")).is_some()
            || self.config_value(&format!("{name}.tls.acme")).is_some_and(is_on)
            || name == "proxy" && self.config_value("acme.domains").is_some();
        format!("{}://{}", if has_tls { "https" } else { "http" }, format_host_port(host, port))
    }
}

fn config_sources(path: &Path) -> Result<Sources, Refusal> {
    Ok(SERVER_KEYS
        .sources(&super::config::matches_for_file(Kind::Server, &path.to_string_lossy())?))
}

/// Returns the address at which this machine reaches a socket that listens on `bound`.
pub(super) fn reachable_address(bound: SocketAddr) -> SocketAddr {
    if bound.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, bound.port()).into() } else { bound }
}

/// Formats an `https` URL, without the port if it is the default.
pub(super) fn https_url(host: &str, port: u16) -> String {
    if port == 443 { format!("https://{host}") } else { format!("https://{host}:{port}") }
}

const CONFIG_ARG: &str = "config";
