//! The TLS and proxy profiles with which the agent connects to its server and its services.

use super::Agent;
use super::host_header::sni_name;
use crate::config::{ConfigErrors, Setting};
use crate::parse::address::format_host_port;
use crate::parse::config_error::ConfigError;
use crate::transport::proxy::{self, ProxyChoice, ProxyUrl};
use crate::transport::stream::{ConnectRequest, DialProfile};
use crate::transport::tls::{ClientTls, Profile, ReloadedConfig};
use pico_core::agent::{HostHeader, Proxy, Server, Service};
use pico_core::host::Transport;
use pico_core::internal::capture::ServiceTls;
use rustls::pki_types::ServerName;
use std::path::{self, PathBuf};
use std::sync::Arc;

impl Agent {
    /// Returns the TLS profile of a transport, or `None` if the transport is not a direct TLS
    /// connection.
    pub(super) fn tls_profile_for(&self, transport: Transport) -> Option<&Profile> {
        let Transport::Profile(number) = transport else { return None };
        match self.profiles.get(usize::try_from(number).ok()?)? {
            DialProfile::Tls(profile) => Some(profile),
            DialProfile::Connect(_) => None,
        }
    }

    /// Returns the transports for HTTP/1 and HTTP/2 to a service, which uses TLS if `tls` is set.
    pub(super) fn add_service_transports(
        &mut self,
        tls: Option<ClientTls>,
        service: &Service,
        host_header: &HostHeader,
    ) -> Result<(Transport, Transport), Vec<ConfigError>> {
        let Some(tls) = tls else { return Ok((Transport::Plain, Transport::Plain)) };
        // The HTTP version is negotiated with ALPN, so each version needs its own TLS profile.
        let http1 = self.add_tls_profile(&tls, service, host_header)?;
        Ok((http1, self.add_tls_profile(&ClientTls { http2: true, ..tls }, service, host_header)?))
    }

    /// Adds a TLS profile for a service and returns the transport that refers to it.
    fn add_tls_profile(
        &mut self,
        tls: &ClientTls,
        service: &Service,
        host_header: &HostHeader,
    ) -> Result<Transport, Vec<ConfigError>> {
        let dialed = tls.name(&service.host).map_err(|why| vec![why])?;
        let profile = match sni_name(host_header) {
            Some(name) if tls.server_name.is_none() => {
                Profile { config: self.tls_config(tls, Some(dialed))?, name }
            }
            Some(_) | None => Profile { config: self.tls_config(tls, None)?, name: dialed },
        };
        Ok(self.add_dial_profile(DialProfile::Tls(profile)))
    }

    fn build_tls_profile(&self, tls: &ClientTls, host: &str) -> Result<Profile, Vec<ConfigError>> {
        let name = tls.name(host).map_err(|why| vec![why])?;
        Ok(Profile { config: self.tls_config(tls, None)?, name })
    }

    /// Returns a TLS configuration that also accepts certificates for `alias`.
    fn tls_config(
        &self,
        tls: &ClientTls,
        alias: Option<ServerName<'static>>,
    ) -> Result<Arc<ReloadedConfig>, Vec<ConfigError>> {
        // Reuse an identical TLS configuration: many services may share the same settings, and the
        // system's list of root CAs is large.
        let is_same = |config: &ReloadedConfig| {
            config.tls == *tls && config.alias == alias && !config.is_supplied
        };
        let config = self.profiles.iter().find_map(|known| match known {
            DialProfile::Tls(known) if is_same(&known.config) => Some(Arc::clone(&known.config)),
            DialProfile::Tls(_) | DialProfile::Connect(_) => None,
        });
        config.map_or_else(|| ReloadedConfig::open_with_alias(tls, alias), Ok)
    }

    fn add_dial_profile(&mut self, profile: DialProfile) -> Transport {
        self.profiles.push(profile);
        Transport::Profile(u32::try_from(self.profiles.len() - 1).unwrap_or(u32::MAX))
    }

    /// Selects the HTTP proxy and the TLS settings for the connection to the server.
    pub(super) fn select_server_transport(&mut self, errors: &mut ConfigErrors) {
        let Server { host, port, .. } = self.options.server.clone();
        self.proxy = self.proxy_url.choose((&host, port), self.secure, proxy::env_var);
        let mut open = |profile| errors.ok_or_record_all("connect.tls.", profile);
        let tls = self.secure.then(|| {
            if self.supplied_tls.is_empty() {
                self.build_tls_profile(&self.tls, &host)
            } else {
                Profile::open_with(&self.tls, &host, &self.supplied_tls)
            }
        });
        let tls = tls.and_then(&mut open);
        if let Some(profile) = tls.clone() {
            self.options.transport = self.add_dial_profile(DialProfile::Tls(profile));
        }
        // An HTTPS proxy is verified against the same root CAs as the server.
        let roots = ClientTls { root_cas: self.tls.root_cas.clone(), ..ClientTls::default() };
        let mut used = self.secure;
        if let ProxyChoice::Via(proxy, _) = self.proxy.clone() {
            let mut request = ConnectRequest::new(
                &format_host_port(&host, port),
                proxy.credentials.as_deref(),
                tls,
            );
            if proxy.tls {
                used |= self.tls == roots;
                if let Some(profile) = open(self.build_tls_profile(&roots, &proxy.host)) {
                    request = request.by_tls(profile);
                }
            }
            let transport = self.add_dial_profile(DialProfile::Connect(request));
            self.options.proxy =
                Some(Proxy { host: proxy.host, port: proxy.port, wire: transport });
        }
        if !used && self.tls != ClientTls::default() {
            errors.report("connect.tls", "connect.url must start with https:// to use TLS options");
        }
    }
}

/// Describes the TLS settings of a service for a program that runs in another directory.
pub(super) fn describe_tls(tls: &ClientTls, host_header: &HostHeader) -> Arc<ServiceTls> {
    let absolute = |file: &PathBuf| Some(path::absolute(file).ok()?.display().to_string());
    let sni = || sni_name(host_header).map(|name| name.to_str().into_owned());
    Arc::new(ServiceTls {
        is_insecure: tls.insecure,
        server_name: tls.server_name.clone().or_else(sni),
        root_cas: tls.root_cas.as_ref().and_then(absolute),
        cert: tls.cert.as_ref().and_then(absolute),
        key: tls.key.as_ref().and_then(absolute),
    })
}

/// Replaces the masked value of `connect.proxy-url` in `settings` with the effective proxy URL,
/// without credentials.
pub(super) fn show_effective_proxy(choice: &ProxyChoice, url: &ProxyUrl, settings: &mut [Setting]) {
    let Some(setting) = settings.iter_mut().find(|setting| setting.key == proxy::CONFIG_KEY) else {
        return;
    };
    match choice {
        ProxyChoice::Via(proxy, from) => {
            setting.value = proxy.to_string();
            if *from != proxy::CONFIG_KEY {
                (*from).clone_into(&mut setting.from);
            }
        }
        ProxyChoice::Direct if *url == ProxyUrl::Off => "off".clone_into(&mut setting.value),
        ProxyChoice::Direct | ProxyChoice::Unusable(..) => {}
    }
}
