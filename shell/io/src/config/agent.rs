//! Agent configuration.

mod access;
mod folder;
mod headers;
mod health_check;
mod host_header;
mod http_version;
mod in_process;
mod inspector;
mod items;
mod keys;
mod links;
mod listener;
pub(super) mod listener_keys;
mod profiles;
mod public_ports;
mod routes;
mod tcp;
mod token_origin;

pub use folder::Folder;
use folder::ServedFolder;
use host_header::parse_host_header;
use http_version::HttpVersion;
use inspector::InspectorSettings;
pub use keys::KEYS;
pub use links::PrivateLinks;
use listener::{ListenerSettings, Target};
pub use listener_keys::ListenerKind;
use profiles::show_effective_proxy;
pub use public_ports::PublicPort;
use routes::UnvalidatedRoute;
pub use tcp::{parse_tcp_endpoint, parse_tcp_listener, parse_udp_listener};
pub use token_origin::TokenOrigin;
pub(crate) use token_origin::{Renewal, SavedLogin};

use super::document::{LISTENERS_KEY, is_access_restriction};
use super::empty::CONFIG_SETTING;
use super::layers::{BrokenLists, Layers, Sources};
use super::server::{FIELDS_MAX, HEAD_MAX};
use super::{ConfigErrors, ProfileInUse, Profiles, Refusal, Setting, Warning};
use crate::driver::in_process::Service;
use crate::driver::process;
use crate::log::{Level, Logs};
use crate::parse::address::{parse_service, split_url};
use crate::parse::channel::{Channel, Token};
use crate::parse::config_error::ConfigError;
use crate::parse::{invite, secret};
use crate::transport::proxy::{ProxyChoice, ProxyUrl};
use crate::transport::stream::DialProfile;
use crate::transport::tls::{ClientTls, SuppliedTls};
use pico_core::Limits;
use pico_core::agent::{BearerToken, ListenerOptions, Options, Server, service_name};
use pico_core::endpoints::Users;
use pico_core::internal::login::AllowList;
use pico_core::routing::EndpointId;
use pico_core::rpc::Identity;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The configuration of an agent.
#[derive(Clone, Debug)]
pub struct Agent {
    /// Log levels and format.
    pub logs: Logs,
    /// Resource limits and timeouts.
    pub limits: Limits,
    /// The options of the agent's state machine, with all listeners.
    pub options: Options,
    /// The number of worker threads among which the listeners are divided.
    pub workers: u16,
    /// The optional access log file and its format.
    pub access_log: AccessLog,
    /// The file from which the token is read, if any.
    pub token_file: Option<PathBuf>,
    /// Whether the initial token is that of an HTTPS invite.
    pub(crate) token_requires_tls: bool,
    /// TLS and proxy settings for outbound connections. Each `Transport::Profile` is an index into
    /// this list.
    pub(crate) profiles: Vec<DialProfile>,
    /// Whether the connection to the server uses TLS.
    pub(crate) secure: bool,
    tls: ClientTls,
    supplied_tls: SuppliedTls,
    proxy_url: ProxyUrl,
    /// Whether the agent connects to the server directly or through an HTTP proxy.
    pub proxy: ProxyChoice,
    /// The values of the `service` keys that a listener can override.
    defaults: ListenerSettings,
    /// The folders that listeners and routes serve.
    folders: Vec<ServedFolder>,
    /// The address of the admin port, if the agent has one.
    pub(crate) admin: Option<AdminAddress>,
    /// The settings of the request inspector, which only the command line runs.
    pub inspector: InspectorSettings,
    /// The secrets of the listeners' private links.
    pub links: PrivateLinks,
    /// The keys that the user has set and that have no effect on TCP and UDP listeners.
    given_http_keys: Vec<String>,
    public_ports: Vec<PublicPort>,
    /// The listeners of the configuration file that have `access` keys of their own.
    restricted_in_file: Vec<ListenerOptions>,
    /// The services in this process, by their index.
    pub(crate) services: Vec<Arc<dyn Service>>,
    /// The routes from the command line, until their listener is set.
    route_flags: Vec<UnvalidatedRoute>,
    /// HTTP Basic authentication users, keyed by file so that each file is read only once.
    pub(crate) users: BTreeMap<PathBuf, Users>,
    broken_lists: BrokenLists,
    /// The errors of the users files that have failed to load, and that therefore have no users.
    pub(crate) broken_users: BTreeMap<PathBuf, String>,
    /// Warnings about values in the configuration file that were accepted but are probably
    /// mistakes.
    warnings: Vec<String>,
    /// The user's profile, if it supplies the server.
    pub login: Option<ProfileInUse>,
    /// That profile, if it also supplies the token.
    pub(crate) saved_login: Option<SavedLogin>,
    tenant_api: Option<String>,
}

/// The value of `admin.bind-addr`.
#[derive(Clone, Debug)]
pub struct AdminAddress {
    pub(crate) address: SocketAddr,
    /// The host name, if the address was given as one.
    pub(crate) name: Option<String>,
}

/// Settings for the access log file.
#[derive(Clone, Default, Debug)]
pub struct AccessLog {
    pub file: Option<PathBuf>,
    pub json: bool,
}

impl Agent {
    /// Loads a YAML configuration file. The file must list at least one listener.
    ///
    /// Unlike `pico agent`, this function ignores the `PICO_*` environment variables.
    pub fn from_file(path: &str) -> Result<Self, Refusal> {
        Ok(Self::load(Sources::from_file(path), true)?.0)
    }

    /// Loads the agent configuration from the defaults, the file, the environment and the flags, in
    /// increasing precedence. Also returns the effective value of each key.
    ///
    /// If `runnable` is set, the file must define at least one listener.
    pub fn load(sources: Sources, runnable: bool) -> Result<(Self, Vec<Setting>), Refusal> {
        let mut agent = Self::default();
        let mut errors = ConfigErrors::default();
        agent.broken_lists = sources.broken_lists;
        let layers = KEYS.load(&mut agent, sources, &mut errors);
        Profiles::hide_from_folders();
        if let (true, None, Some(file)) = (runnable, &layers.listeners_location, &layers.file) {
            errors.add(format!(
                "{file}: {LISTENERS_KEY}: expected at least one listener, as in \
                 {LISTENERS_KEY}: [{{endpoint: shop, addr: 3000, access: {{private: true}}}}]"
            ));
        }
        report_ignored_restrictions(&layers, runnable, &mut errors);
        agent.read_token_file(&mut errors);
        agent.add_listener_items(&layers, runnable, &mut errors);
        agent.given_http_keys.extend(tcp::given_http_keys(&layers));
        if runnable {
            for why in agent.unused_key_errors(layers.listeners.len()) {
                errors.add(why);
            }
        }
        agent.supplied_tls.clone_from(&layers.supplied_tls);
        agent.validate(&mut errors);
        agent.tenant_api.clone_from(&layers.tenant_api);
        if runnable && let Err(why) = agent.check_port_credential() {
            errors.report(public_ports::KEY, why);
        }
        layers.add_locations(&mut errors);
        errors.finish()?;
        agent.warnings.extend(layers.warnings());
        agent.login.clone_from(&layers.profile);
        let login = layers.profile.as_ref().filter(|_| layers.has_token_from_profile);
        agent.saved_login = login
            .zip(agent.token())
            .map(|(profile, token)| SavedLogin::new(&profile.name, &profile.url, token));
        let mut settings = KEYS.effective_settings(&layers);
        show_effective_proxy(&agent.proxy, &agent.proxy_url, &mut settings);
        Ok((agent, settings))
    }

    /// Replaces the values of keys for the listener that is set next. The keys must not concern the
    /// server's address, TLS or the token, which are processed only by [`Self::load`].
    pub(crate) fn override_keys(&mut self, sources: Sources) -> Result<(), Refusal> {
        let mut errors = ConfigErrors::default();
        let layers = KEYS.load(self, sources, &mut errors);
        self.given_http_keys.extend(tcp::given_http_keys(&layers));
        errors.finish()
    }

    /// Replaces all listeners with `listener`. `tls` is true if its service uses TLS.
    pub fn set_only_listener(
        &mut self,
        listener: ListenerOptions,
        tls: bool,
    ) -> Result<(), Refusal> {
        self.set_only_http_listener(listener, if tls { Target::Https } else { Target::Http })
    }

    fn set_only_http_listener(
        &mut self,
        mut listener: ListenerOptions,
        target: Target,
    ) -> Result<(), Refusal> {
        self.clear_listeners();
        if let Some(name) = self.defaults.protocol.layer4_name() {
            let kind = name.to_uppercase();
            return Err(Refusal(format!(
                "service.protocol: use pico agent {name} for a {kind} service"
            )));
        }
        if let Some(unused) = self.unused_key_errors(1).pop() {
            return Err(Refusal(unused.to_string()));
        }
        let mut settings = self.defaults.clone();
        listener.rule = (settings.access.check_link_lifetime())
            .and_then(|()| self.compile_http_rule(&mut settings.access, &listener.endpoint))
            .map_err(|why| Refusal(format!("service.access.{why}")))?;
        let uses_tls = matches!(target, Target::Https) || self.has_https_route_flag();
        if !uses_tls && settings.tls != ClientTls::default() {
            return Err(Refusal(format!("service.tls: SERVICE {NEEDS_HTTPS}")));
        }
        self.add_listener(listener, target, &settings)
            .map_err(|wrong| Refusal(ConfigError::join(wrong, "service.tls.", "\n")))?;
        self.check_replaced_listeners()?;
        self.apply_route_flags()
    }

    /// Replaces the token that the agent presents.
    pub(crate) fn set_token(&mut self, token: Option<String>) {
        self.options.token = token.map(BearerToken);
    }

    fn set_configured_token(&mut self, token: Option<Token>) {
        self.token_requires_tls = token.as_ref().is_some_and(|token| token.requires_tls);
        self.set_token(token.map(|token| token.text));
    }

    /// Returns how the agent's token travels to the server.
    pub(crate) fn channel(&self) -> Channel {
        let has_proxy = matches!(self.proxy, ProxyChoice::Via(..));
        Channel::new(&self.options.server.host, self.secure, has_proxy)
    }

    /// Returns how the agent's token would travel to another URL, with the same proxy setting.
    pub(crate) fn channel_to(&self, url: &str) -> Channel {
        let Ok(((host, _), _, uses_tls)) = split_url(url, &["http", "ws"]) else {
            return Channel::Plain;
        };
        Channel::new(&host, uses_tls, matches!(self.proxy_url, ProxyUrl::Given(_)))
    }

    /// Returns the token that the agent presents.
    pub fn token(&self) -> Option<&str> {
        self.options.token.as_ref().map(|BearerToken(token)| token.as_str())
    }

    /// Returns the warnings that the agent logs at startup and that `pico config` prints.
    pub fn warnings(&self) -> Vec<Warning> {
        let mut all: Vec<_> = self.warnings.iter().cloned().map(Warning::Setting).collect();
        let listeners = &self.options.listeners;
        let services = listeners.iter().map(|listener| (&listener.service, listener.transport));
        let routes = self.routes().map(|route| (&route.backend.service, route.backend.transport));
        for (service, transport) in services.chain(routes) {
            if self.tls_profile_for(transport).is_some_and(|profile| profile.config.tls.insecure) {
                all.push(Warning::VerificationDisabled(service_name(service, transport)));
            }
        }
        // Listeners and routes inherit rules, so the same warning can occur many times.
        let texts: BTreeSet<_> = listeners.iter().flat_map(headers::warnings).collect();
        all.extend(texts.into_iter().map(Warning::Setting));
        all.extend(self.folders.iter().filter_map(ServedFolder::warning).map(Warning::Setting));
        if let ProxyChoice::Unusable(variable, why) = &self.proxy {
            all.push(Warning::ProxyUnusable((*variable).to_owned(), why.clone()));
        }
        all
    }

    /// Returns the file of CAs that are trusted for the server in addition to the system's root
    /// CAs.
    pub fn root_cas(&self) -> Option<&Path> {
        self.tls.root_cas.as_deref()
    }

    /// Returns the TLS settings for the server that are not in files, such as an invite's CA.
    pub const fn supplied_tls(&self) -> &SuppliedTls {
        &self.supplied_tls
    }

    /// Returns the URL of the tenants' API with its TLS and proxy settings, if a profile or an invite names it.
    pub fn tenant_api(&self) -> Option<(String, ClientTls, ProxyUrl)> {
        Some((self.tenant_api.clone()?, self.tls.clone(), self.proxy_url.clone()))
    }

    fn read_token_file(&mut self, errors: &mut ConfigErrors) {
        if let Some(file) = &self.token_file {
            if self.options.token.is_some() {
                errors.report(
                    "connect.token-file",
                    "conflicts with connect.token; set only one of them",
                );
            }
            let token = secret::read_token(TOKEN_FILE_KEY, file, invite::TOKEN_TAG);
            let token = token.map_err(|why| ConfigError::complete(TOKEN_FILE_KEY, why));
            self.set_configured_token(errors.ok_or_record(token));
            self.options.can_refresh_token = true;
        }
    }

    /// Validates constraints that involve several keys.
    fn validate(&mut self, errors: &mut ConfigErrors) {
        self.select_server_transport(errors);
        if let Err(why) = self.channel().check(self.token_requires_tls) {
            errors.report("connect.url", why);
        }
        errors.ok_or_record(self.inspector.check_memory_limit());
        errors.ok_or_record(self.options.validate().map_err(|why| why.to_string()));
    }
}

impl Default for Agent {
    fn default() -> Self {
        let server = Server { host: "localhost".into(), port: 8002, prefix: String::new() };
        let me = Identity {
            id: process::host_name().unwrap_or_else(|| "pico-agent".into()),
            agent: concat!("pico/", env!("CARGO_PKG_VERSION")).into(),
        };
        let mut options = Options::new(server, me, Vec::new());
        options.host_id = Some(process::host_id());
        options.log_requests = true;
        options.memory = crate::sys::memory::default_budget();
        let logs = Logs { levels: Level::Warn.into(), ..Logs::default() };
        // Accept the largest headers that any node can be configured to forward.
        let limits = Limits { head_bytes: HEAD_MAX, head_fields: FIELDS_MAX, ..Limits::default() };
        Self {
            logs,
            limits,
            options,
            workers: 1,
            access_log: AccessLog::default(),
            token_file: None,
            token_requires_tls: false,
            profiles: Vec::new(),
            secure: false,
            tls: ClientTls::default(),
            supplied_tls: SuppliedTls::default(),
            proxy_url: ProxyUrl::default(),
            proxy: ProxyChoice::default(),
            defaults: ListenerSettings::default(),
            folders: Vec::new(),
            admin: None,
            inspector: InspectorSettings::default(),
            warnings: Vec::new(),
            login: None,
            saved_login: None,
            tenant_api: None,
            links: PrivateLinks::default(),
            given_http_keys: Vec::new(),
            public_ports: Vec::new(),
            restricted_in_file: Vec::new(),
            services: Vec::new(),
            route_flags: Vec::new(),
            users: BTreeMap::new(),
            broken_lists: BrokenLists::Fail,
            broken_users: BTreeMap::new(),
        }
    }
}

/// Reports each access setting that is empty or misspelled, because the agent would serve without
/// that restriction.
fn report_ignored_restrictions(layers: &Layers, runnable: bool, errors: &mut ConfigErrors) {
    for from in layers.blank_sources("access.allow") {
        errors.add(format!("{from}: access.allow: {}", AllowList::EMPTY_MESSAGE));
    }
    let has_blank_allow_list = layers.blank_sources("access.allow").next().is_some();
    for guard in &layers.ignored_guards {
        let is_reported = has_blank_allow_list && guard.key.ends_with("access.allow");
        if is_access_restriction(&guard.key) && !is_reported {
            errors.add(guard.message.clone());
        }
    }
    // The file that an empty `PICO_CONFIG` fails to name can have any restriction.
    if let Some(from) = layers.empty_source(CONFIG_SETTING) {
        errors.add(if runnable {
            format!("{from} is empty; expected a file with a list of listeners")
        } else {
            format!("{from} is empty; set it to a configuration file, or remove it")
        });
    }
}

/// Reads the agent's current token from `file`, for use on `channel`.
pub(crate) fn read_token(file: &Path, channel: Channel) -> Result<String, String> {
    secret::read_client_token(TOKEN_FILE_KEY, file, channel)
}

/// Builds a listener from the `ENDPOINT` and `SERVICE` arguments. `addr` is a port, `host:port` or
/// a URL. The flag in the result is true if the service uses TLS.
pub fn parse_listener(endpoint: &str, addr: &str) -> Result<(ListenerOptions, bool), Refusal> {
    let service = parse_service(addr).map_err(|why| Folder::add_path_hint(addr, why));
    let (endpoint, (service, tls)) = parse_arguments(parse_endpoint_id(endpoint), service)?;
    Ok((ListenerOptions::new(endpoint, service), tls))
}

/// Returns the parsed `ENDPOINT` and `SERVICE` arguments, or the errors of both.
fn parse_arguments<E, S>(
    id: Result<E, String>,
    service: Result<S, String>,
) -> Result<(E, S), Refusal> {
    let id = id.map_err(|why| format!("ENDPOINT: {why}"));
    match (id, service.map_err(|why| format!("SERVICE: {why}"))) {
        (Ok(id), Ok(service)) => Ok((id, service)),
        (Err(one), Err(other)) => Err(Refusal(format!("{one}\n{other}"))),
        (Err(one), Ok(_)) | (Ok(_), Err(one)) => Err(Refusal(one)),
    }
}

fn parse_endpoint_id(text: &str) -> Result<EndpointId, String> {
    let wrong = || format!("expected 1 to 128 letters, digits, '-', '.', '_' or '~', not {text:?}");
    EndpointId::parse(text.as_bytes()).map_err(|_| wrong())
}

const TOKEN_FILE_KEY: &str = "connect.token-file";
/// The end of the error message for TLS options on a service address that does not use TLS.
const NEEDS_HTTPS: &str = "must start with https:// to use TLS options";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::draft;
    use pico_core::endpoints::Authentication;

    fn load(name: &str, text: &str) -> Result<Agent, Refusal> {
        draft::with_files(vec![(name.into(), text.into())], || Agent::from_file(name))
    }

    #[test]
    fn empty_access_setting_is_an_error() {
        let text = "service:\n  access:\n    users-file:\nlisteners:\n- {endpoint: a, addr: 80}\n";
        let Refusal(why) = load("/empty-access.yaml", text).unwrap_err();
        assert!(why.contains("access.users-file"), "{why}");
    }

    #[test]
    fn listeners_share_the_default_networks_unless_they_replace_them() {
        let text = "service.access: {networks: 10.0.0.0/8, deny-networks: 10.0.0.1}\nlisteners:\n\
            - {endpoint: a, addr: 80}\n- {endpoint: b, addr: 80, access: {methods: GET}}\n\
            - {endpoint: c, addr: 80, access: {networks: 192.0.2.0/24}}\n";
        let agent = load("/shared-networks.yaml", text).unwrap();
        let [a, b, c] = [0, 1, 2].map(|at| agent.options.listeners[at].rule.as_ref().unwrap());
        assert!(std::ptr::eq(a.networks[0].networks(), b.networks[0].networks()));
        assert!(std::ptr::eq(a.deny_networks[0].networks(), c.deny_networks[0].networks()));
        assert_eq!(
            c.networks,
            vec!["192.0.2.0/24".parse::<pico_core::endpoints::NetworkSet>().unwrap()]
        );
    }

    #[test]
    fn reload_keeps_a_private_link() {
        let text = "listeners:\n- {endpoint: a, addr: 80, access: {private: true}}\n";
        let link = |agent: &Agent| {
            let rule = agent.options.listeners[0].rule.clone().unwrap();
            let Authentication::Link(link) = rule.authentication else { panic!("not private") };
            link
        };
        let running = load("/private.yaml", text).unwrap();
        let mut reloaded = load("/private.yaml", text).unwrap();
        assert_ne!(link(&reloaded), link(&running));
        reloaded.keep_links(&running.links);
        assert_eq!(link(&reloaded), link(&running));
    }
}
