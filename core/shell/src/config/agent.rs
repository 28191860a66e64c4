//! How an agent is set up.

mod access;
mod keys;
mod spoken;

use access::OwnAccess;
pub(crate) use keys::KEYS;
use spoken::Spoken;

use super::address::service;
use super::layers::Item;
use super::near::unknown;
use super::proxy::{ProxyChoice, ProxyUrl};
use super::secret;
use super::server::{FIELDS_MAX, HEAD_MAX};
use super::tls::{file, name};
use super::value::flag;
use super::yaml::{Entry, LISTENERS};
use super::{Level, Logs, Mistakes, Refusal, Setting};
use crate::log;
use crate::names::written;
use crate::process;
use crate::tls::{ClientTls, Profile, ReloadedConfig};
use crate::wire::{ConnectRequest, DialProfile};
use clap::ArgMatches;
use pico_core::Limits;
use pico_core::agent::{HostHeader, Listener, Proxy, Server, Service, Settings, service_name};
use pico_core::endpoints::Users;
use pico_core::head::valid_value;
use pico_core::host::Wire;
use pico_core::routing::EndpointId;
use pico_core::rpc::Identity;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How an agent is set up.
#[derive(Clone, Debug)]
pub struct Agent {
    /// What is logged.
    pub logs: Logs,
    /// Bounds and time-outs.
    pub limits: Limits,
    /// What the agent's machine needs to know.
    pub settings: Settings,
    /// Threads that share the listeners.
    pub workers: u16,
    /// Where requests are logged besides.
    pub(crate) access_log: AccessLog,
    /// The file that holds the token, if one does.
    pub(crate) token_file: Option<PathBuf>,
    /// How those are spoken with whom it dials: each [`Wire::Profile`] is a place in this list.
    pub(crate) profiles: Vec<DialProfile>,
    /// Whether the server is dialled by TLS, and how.
    secure: bool,
    tls: ClientTls,
    proxy_url: ProxyUrl,
    /// How it reaches the server.
    pub(crate) proxy: ProxyChoice,
    /// How services are that are dialled by TLS, unless a listener says otherwise.
    service_tls: ClientTls,
    /// What services speak, unless a listener says otherwise.
    spoken: Spoken,
    /// What they hear as `Host`, unless a listener says otherwise.
    host_header: HostHeader,
    /// Who may ask services for what, unless a listener says otherwise.
    access: OwnAccess,
    /// The files of names and passwords of which clients have to show one: each is read once.
    pub(crate) users: BTreeMap<PathBuf, Users>,
    /// What was taken of its file, and can hardly be meant.
    pub(super) warnings: Vec<String>,
}

/// A log of requests in a file of its own.
#[derive(Clone, Default, Debug)]
pub(crate) struct AccessLog {
    pub(crate) file: Option<PathBuf>,
    pub(crate) json: bool,
}

impl Agent {
    /// The defaults, overridden by the file, the environment and the flags, and the file's
    /// listeners; and what each key came to be. If it is `whole`, there must be a listener.
    pub(crate) fn load(matches: &ArgMatches, whole: bool) -> Result<(Self, Vec<Setting>), Refusal> {
        let (mut agent, mut mistakes) = (Self::default(), Mistakes::default());
        let layers = KEYS.load(&mut agent, matches, &mut mistakes);
        if let (true, None, Some(file)) = (whole, &layers.listed, &layers.file) {
            mistakes.add(format!("{file}: {LISTENERS}: expected at least one listener"));
        }
        let (mut before, mut by_tls) = (BTreeMap::new(), false);
        for item in &layers.listeners {
            let found = item_listener(item, &mut agent, &mut mistakes);
            let Some((listener, tls, spoken)) = found else { continue };
            by_tls |= tls.is_some();
            let mut access = agent.access.clone();
            if let Err((entry, why)) = access.set_own(&item.entries) {
                mistakes.add(format!("{}: {}: {why}", item.place(entry.at), entry.name));
            }
            let Service { host, port } = &listener.service;
            // Two services of one endpoint share its requests; the same one twice means nothing.
            let both = (listener.endpoint.clone(), host.clone(), *port);
            if let Some(at) = before.insert(both, item.at) {
                let place = item.place(item.at);
                mistakes
                    .add(format!("{place}: duplicate listener: same endpoint and addr as at {at}"));
            }
            match access.rule(&listener.endpoint, &mut agent.users) {
                Ok(rule) => agent.settings.service_rules.push(rule),
                Err(why) => mistakes.add(format!("{}: access.{why}", item.place(item.at))),
            }
            if let Err(wrong) = agent.serve(listener, tls, spoken) {
                for why in wrong {
                    let key = format!("tls.{}", why.split([':', ' ']).next().unwrap_or_default());
                    let own = item.entries.iter().find(|entry| entry.name == key);
                    if own.is_none() && layers.is_given(&format!("service.{key}")) {
                        mistakes.add(format!("service.tls.{why}"));
                    } else {
                        let place = item.place(own.map_or(item.at, |entry| entry.at));
                        mistakes.add(format!("{place}: tls.{why}"));
                    }
                }
            }
        }
        if whole && !by_tls && agent.service_tls != ClientTls::default() {
            mistakes.add(format!("service.tls: at least one listener's addr {HTTPS}"));
        }
        agent.check(&mut mistakes);
        layers.locate(&mut mistakes);
        mistakes.end()?;
        let mut settings = KEYS.settings(&layers);
        agent.proxy.show(&agent.proxy_url, &mut settings);
        Ok((agent, settings))
    }

    /// Has it serve this listener and no other, whose service is dialled by TLS or not.
    pub(crate) fn serve_alone(&mut self, listener: Listener, tls: bool) -> Result<(), Refusal> {
        self.settings.listeners.clear();
        self.settings.service_wires.clear();
        self.settings.service_protocols.clear();
        let rule = self.access.rule(&listener.endpoint, &mut self.users);
        let rule = rule.map_err(|why| Refusal(format!("service.access.{why}")))?;
        self.settings.service_rules = vec![rule];
        if !tls && self.service_tls != ClientTls::default() {
            return Err(Refusal(format!("service.tls: SERVICE {HTTPS}")));
        }
        let tls = tls.then(|| self.service_tls.clone());
        let told = |why: String| format!("service.tls.{why}");
        self.serve(Listener { host_header: self.host_header.clone(), ..listener }, tls, self.spoken)
            .map_err(|wrong| Refusal(wrong.into_iter().map(told).collect::<Vec<_>>().join("\n")))
    }

    /// Says what is doubtful in its file, whom it is told to trust blindly, and of a proxy that it cannot
    /// use.
    pub(crate) fn warn(&self) {
        self.warnings.iter().for_each(|warning| log::doubtful(warning));
        for (listener, wire) in self.settings.listeners.iter().zip(&self.settings.service_wires) {
            if self.tls_of(*wire).is_some_and(|profile| profile.config.tls.insecure) {
                log::trusts_anybody(&service_name(&listener.service, *wire));
            }
        }
        if let ProxyChoice::Unusable(variable, why) = &self.proxy {
            log::proxy_unusable(variable, why);
        }
    }

    /// Who may have issued the server's certificate, besides those whom the system trusts.
    pub(crate) fn root_cas(&self) -> Option<&Path> {
        self.tls.root_cas.as_deref()
    }

    /// The TLS by which somebody is spoken with, if it is by TLS.
    fn tls_of(&self, wire: Wire) -> Option<&Profile> {
        let Wire::Profile(number) = wire else { return None };
        match self.profiles.get(usize::try_from(number).ok()?)? {
            DialProfile::Tls(profile) => Some(profile),
            DialProfile::Connect(_) => None,
        }
    }

    /// Adds a listener, whose service is dialled by TLS if that is said how.
    pub(crate) fn serve(
        &mut self,
        listener: Listener,
        tls: Option<ClientTls>,
        spoken: Spoken,
    ) -> Result<(), Vec<String>> {
        let (mut wire, mut http2) = (Wire::Plain, Wire::Plain);
        if let Some(tls) = tls {
            // Both agree in the handshake on what is spoken.
            wire = self.trust(&tls, &listener.service.host)?;
            http2 = self.trust(&ClientTls { http2: true, ..tls }, &listener.service.host)?;
        }
        self.settings.listeners.push(listener);
        self.settings.service_wires.push(wire);
        self.settings.service_protocols.push(spoken.by(http2));
        Ok(())
    }

    /// How `host` is dialled by TLS.
    fn trust(&mut self, tls: &ClientTls, host: &str) -> Result<Wire, Vec<String>> {
        let profile = self.profile(tls, host)?;
        Ok(self.add(DialProfile::Tls(profile)))
    }

    fn profile(&self, tls: &ClientTls, host: &str) -> Result<Profile, Vec<String>> {
        let name = tls.name(host).map_err(|why| vec![why])?;
        // Many services may be alike, and the system's list of authorities is long.
        let config = self.profiles.iter().find_map(|known| match known {
            DialProfile::Tls(known) if known.config.tls == *tls => Some(Arc::clone(&known.config)),
            DialProfile::Tls(_) | DialProfile::Connect(_) => None,
        });
        let config = config.map_or_else(|| ReloadedConfig::open(tls), Ok)?;
        Ok(Profile { config, name })
    }

    fn add(&mut self, profile: DialProfile) -> Wire {
        self.profiles.push(profile);
        Wire::Profile(u32::try_from(self.profiles.len() - 1).unwrap_or(u32::MAX))
    }

    /// Finds out how the server is reached, and how it is spoken with.
    fn check_server(&mut self, mistakes: &mut Mistakes) {
        let Server { host, port, .. } = self.settings.server.clone();
        let variable = |name: &str| Some(std::env::var_os(name)?.to_string_lossy().into_owned());
        self.proxy = self.proxy_url.choose((&host, port), self.secure, variable);
        let mut told = |wrong: Vec<String>| {
            for why in wrong {
                mistakes.add(format!("connect.tls.{why}"));
            }
        };
        let tls = self.secure.then(|| self.profile(&self.tls, &host).map_err(&mut told).ok());
        let tls = tls.flatten();
        if let Some(profile) = tls.clone() {
            self.settings.wire = self.add(DialProfile::Tls(profile));
        }
        // A proxy's certificate is of the same authorities.
        let roots = ClientTls { root_cas: self.tls.root_cas.clone(), ..ClientTls::default() };
        let mut used = self.secure;
        if let ProxyChoice::By(proxy, _) = self.proxy.clone() {
            let mut request =
                ConnectRequest::new(&written(&host, port), proxy.user.as_deref(), tls);
            if proxy.tls {
                used |= self.tls == roots;
                if let Ok(profile) = self.profile(&roots, &proxy.host).map_err(told) {
                    request = request.by_tls(profile);
                }
            }
            let wire = self.add(DialProfile::Connect(request));
            self.settings.proxy = Some(Proxy { host: proxy.host, port: proxy.port, wire });
        }
        if !used && self.tls != ClientTls::default() {
            mistakes
                .add("connect.tls: connect.url must start with https:// to use TLS options".into());
        }
    }

    /// What no key alone can know.
    fn check(&mut self, mistakes: &mut Mistakes) {
        if let Some(file) = &self.token_file {
            if self.settings.token.is_some() {
                mistakes.add(
                    "connect.token-file: conflicts with connect.token; set only one of them".into(),
                );
            }
            self.settings.token = mistakes.take(token_in(file));
            self.settings.fresh_tokens = true;
        }
        self.check_server(mistakes);
        mistakes.take(self.settings.check().map_err(|why| why.to_string()));
    }
}

impl Default for Agent {
    fn default() -> Self {
        let server = Server { host: "localhost".into(), port: 8002, prefix: String::new() };
        let me = Identity {
            id: process::host_name().unwrap_or_else(|| "pico-agent".into()),
            agent: concat!("pico/", env!("CARGO_PKG_VERSION")).into(),
        };
        let mut settings = Settings::new(server, me, Vec::new());
        settings.log_requests = true;
        let logs = Logs { levels: Level::Warn.into(), ..Logs::default() };
        // As much as a node can be set to let pass.
        let limits = Limits { head_bytes: HEAD_MAX, head_fields: FIELDS_MAX, ..Limits::default() };
        Self {
            logs,
            limits,
            settings,
            workers: 1,
            access_log: AccessLog::default(),
            token_file: None,
            profiles: Vec::new(),
            secure: false,
            tls: ClientTls::default(),
            proxy_url: ProxyUrl::default(),
            proxy: ProxyChoice::default(),
            service_tls: ClientTls::default(),
            spoken: Spoken::default(),
            host_header: HostHeader::Keep,
            warnings: Vec::new(),
            access: OwnAccess::default(),
            users: BTreeMap::new(),
        }
    }
}

/// The token that a file holds now.
pub(crate) fn token_in(file: &Path) -> Result<String, String> {
    secret::token("connect.token-file", file)
}

/// From the words of a command line: the address is a port, `host:port` or a URL. Says whether it is
/// one of TLS.
pub(crate) fn listener(endpoint: &str, addr: &str) -> Result<(Listener, bool), Refusal> {
    let endpoint = endpoint_id(endpoint).map_err(|why| format!("ENDPOINT: {why}"));
    let service = service(addr).map_err(|why| format!("SERVICE: {why}"));
    match (endpoint, service) {
        (Ok(endpoint), Ok((service, tls))) => {
            Ok((Listener { endpoint, service, host_header: HostHeader::Keep }, tls))
        }
        (Err(one), Err(other)) => Err(Refusal(format!("{one}\n{other}"))),
        (Err(one), Ok(_)) | (Ok(_), Err(one)) => Err(Refusal(one)),
    }
}

fn endpoint_id(text: &str) -> Result<EndpointId, String> {
    let wrong = || format!("expected 1 to 128 letters, digits, '-', '.', '_' or '~', not {text:?}");
    EndpointId::parse(text.as_bytes()).map_err(|_| wrong())
}

/// What an address lacks of which it is said how TLS is spoken there.
const HTTPS: &str = "must start with https:// to use TLS options";

/// The listener that an item of the file describes, if it does.
fn item_listener(
    item: &Item,
    agent: &mut Agent,
    mistakes: &mut Mistakes,
) -> Option<(Listener, Option<ClientTls>, Spoken)> {
    let (mut tls, mut spoken) = (agent.service_tls.clone(), agent.spoken);
    let place = |at| item.place(at);
    let (mut endpoint, mut addr, mut host_header) = (None, None, None);
    for entry in &item.entries {
        match entry.name.as_str() {
            "endpoint" => endpoint = Some(entry),
            "addr" => addr = Some(entry),
            "host-header" | "protocol" if entry.unset => {}
            "host-header" => host_header = Some(entry),
            "access.methods" | "access.paths" | "access.networks" | "access.users-file" => {}
            "protocol" => match Spoken::parse(&entry.text) {
                Ok(found) => spoken = found,
                Err(why) => mistakes.add(format!("{}: {}: {why}", place(entry.at), entry.name)),
            },
            "tls.root-cas" => drop(file(&mut tls.root_cas, &entry.text)),
            "tls.cert" => drop(file(&mut tls.cert, &entry.text)),
            "tls.key" => drop(file(&mut tls.key, &entry.text)),
            "tls.server-name" => drop(name(&mut tls.server_name, &entry.text)),
            "tls.insecure-skip-verify" => match flag(&entry.text) {
                Ok(found) => tls.insecure = found,
                Err(why) => mistakes.add(format!("{}: {}: {why}", place(entry.at), entry.name)),
            },
            other => {
                let known = KEYS.listener.iter().copied();
                let why = unknown(other, known);
                mistakes.add(format!("{}: {why}", place(entry.key)));
            }
        }
    }
    let lacks =
        |name| format!("{}: this listener is missing the required key {name}", place(item.at));
    let endpoint = mistakes.take(endpoint.ok_or_else(|| lacks("endpoint")));
    let addr = mistakes.take(addr.ok_or_else(|| lacks("addr")));
    let (endpoint, addr) = (endpoint?, addr?);
    let told = |entry: &Entry, why| format!("{}: {}: {why}", place(entry.at), entry.name);
    let id = mistakes.take(endpoint_id(&endpoint.text).map_err(|why| told(endpoint, why)));
    let service = mistakes.take(service(&addr.text).map_err(|why| told(addr, why)));
    let host_header = host_header.map_or(agent.host_header.clone(), |entry| {
        host_header_of(&entry.text).unwrap_or_else(|why| {
            // Files of format 1 may say anything here that a field can hold.
            if entry.text.is_empty() || !valid_value(entry.text.as_bytes()) {
                mistakes.add(told(entry, why));
                return HostHeader::Keep;
            }
            agent.warnings.push(format!("{}; using the value as is", told(entry, why)));
            HostHeader::Value(entry.text.clone())
        })
    });
    let (service, secure) = service?;
    if let Some(entry) = item.entries.iter().find(|entry| entry.name.starts_with("tls."))
        && !secure
    {
        mistakes.add(told(entry, format!("addr {HTTPS}")));
    }
    let listener = Listener { endpoint: id?, service, host_header };
    Some((listener, secure.then_some(tls), spoken))
}

/// What a service hears as `Host`.
fn host_header_of(text: &str) -> Result<HostHeader, String> {
    let lower = text.to_ascii_lowercase();
    // Somebody may have a host of nearly that name, but hardly of one letter less.
    let short =
        |word: &&&str| lower.len() < word.len() && strsim::damerau_levenshtein(&lower, word) == 1;
    match lower.as_str() {
        "keep" | "preserve" => Ok(HostHeader::Keep),
        "rewrite" => Ok(HostHeader::Rewrite),
        _ if text.is_empty()
            || flag(text).is_ok()
            || !text.bytes().all(|b| b.is_ascii_graphic() && !b"/\"'".contains(&b)) =>
        {
            Err(format!("expected keep, rewrite or a host, not {text:?}"))
        }
        _ => match ["keep", "rewrite"].iter().find(short) {
            Some(word) => {
                Err(format!("did you mean {word}? To use {text} as a host name, add a port"))
            }
            None => Ok(HostHeader::Value(text.to_owned())),
        },
    }
}
