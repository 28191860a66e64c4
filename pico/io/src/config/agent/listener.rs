//! The settings of one listener, and their conversion to the options of the state machine.

use super::access::ServiceAccess;
use super::health_check::ServiceHealth;
use super::links::{CompleteRule, PrivateLinks};
use super::public_ports::PortRequest;
use super::routes::Route;
use super::{Agent, Folder, HttpVersion};
use crate::transport::tls::ClientTls;
use pico_core::agent::{
    BackendOptions, HostHeader, Listener, ListenerOptions, Service, TcpOptions,
};
use pico_core::endpoints::EndpointRule;
use pico_core::internal::agent::{ForwardedHost, HeaderRules, InProcess, ProxyProtocol};
use pico_core::routing::EndpointId;
use std::collections::BTreeMap;
use std::time::Duration;

/// The values of a listener's keys.
///
/// The `service` keys fill one instance with the defaults. Each listener starts from a copy of the
/// defaults, and each route from a copy of its listener's settings.
#[derive(Clone, Default, Debug)]
pub(crate) struct ListenerSettings {
    pub(super) protocol: HttpVersion,
    pub(super) proxy_protocol: Option<ProxyProtocol>,
    pub(super) host_header: HostHeader,
    pub(super) forwarded_host: ForwardedHost,
    pub(super) retry_for: Duration,
    pub(super) tls: ClientTls,
    pub(super) headers: HeaderRules,
    pub(super) health: ServiceHealth,
    pub(super) access: ServiceAccess,
    pub(super) spa: bool,
    pub(super) public_port: PortRequest,
}

impl ListenerSettings {
    /// Copies the settings for which the released [`Listener`] has no field.
    fn apply_to_listener(&self, listener: &mut ListenerOptions) {
        // The pattern names every field, so that the compiler reports a new one.
        let Self {
            forwarded_host,
            retry_for,
            headers,
            protocol: _,
            proxy_protocol: _,
            host_header: _,
            tls: _,
            health: _,
            access,
            spa: _,
            public_port: _,
        } = self;
        listener.public = access.public;
        listener.forwarded_host = *forwarded_host;
        listener.retry_for = *retry_for;
        listener.headers.clone_from(headers);
    }

    /// Copies the settings of a route to a service.
    pub(super) fn apply_to_route(&self, backend: &mut BackendOptions) {
        let Self {
            host_header,
            forwarded_host,
            retry_for,
            headers,
            protocol: _,
            proxy_protocol: _,
            tls: _,
            health: _,
            access: _,
            spa: _,
            public_port: _,
        } = self;
        backend.host_header.clone_from(host_header);
        backend.forwarded_host = *forwarded_host;
        backend.retry_for = *retry_for;
        backend.headers.clone_from(headers);
    }

    fn tcp_options(&self) -> TcpOptions {
        let mut options = TcpOptions::default();
        options.private = self.access.private;
        options.proxy_protocol = self.proxy_protocol;
        options.half_open = crate::sys::half_open::IS_SUPPORTED;
        options
    }
}

/// What the entry with the same index in the released `settings.listeners` cannot express.
#[derive(Clone, Debug)]
pub(super) struct ConfiguredListener {
    pub(super) target: Target,
    pub(super) settings: ListenerSettings,
    /// The access rule, if the released [`EndpointRule`] cannot express all of it.
    rule: Option<Box<CompleteRule>>,
    pub(super) routes: Vec<Route>,
    /// The service in an embedding program that replaces the listener's address.
    pub(super) in_process: Option<InProcess>,
}

/// What a listener forwards to.
#[derive(Clone, Debug)]
pub(super) enum Target {
    Http,
    Https,
    Folder(Folder),
    Tcp(Address),
    Udp,
}

/// A listener's endpoint, and the host and port of its service.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Address(EndpointId, String, u16);

impl Address {
    pub(super) fn new(endpoint: &EndpointId, service: &Service) -> Self {
        Self(endpoint.clone(), service.host.clone(), service.port)
    }
}

/// The compiled `access` keys of a listener.
#[derive(Default)]
pub(super) struct ListenerRule {
    /// The restrictions that the released `EndpointRule` can express, or `None` if there are none.
    pub(super) released: Option<EndpointRule>,
    pub(super) complete: Option<Box<CompleteRule>>,
}

impl ConfiguredListener {
    pub(super) const fn folder(&self) -> Option<&Folder> {
        if let Target::Folder(folder) = &self.target { Some(folder) } else { None }
    }

    fn apply(&self, listener: &mut ListenerOptions, links: &PrivateLinks) {
        self.settings.apply_to_listener(listener);
        if let Some(rule) = &self.rule {
            listener.rule = Some(links.complete_rule(rule, listener.rule.take()));
        }
        listener.in_process.clone_from(&self.in_process);
        let headers = &self.settings.headers;
        listener.routes = self.routes.iter().map(|route| route.to_options(headers)).collect();
        match &self.target {
            Target::Http | Target::Https | Target::Tcp(_) => {
                listener.health_check = self.settings.health.to_check();
            }
            Target::Folder(folder) => {
                listener.in_process = Some(folder.service());
                listener.tcp = None;
                listener.host_header = HostHeader::Keep;
                listener.forwarded_host = ForwardedHost::Public;
            }
            Target::Udp => {
                let mut options = TcpOptions::default();
                options.udp = true;
                listener.tcp = Some(options);
            }
        }
    }
}

impl Agent {
    /// Adds a listener. The errors are about its `tls` keys, and lack that prefix.
    pub(super) fn add_listener(
        &mut self,
        listener: Listener,
        target: Target,
        settings: ListenerSettings,
        rule: ListenerRule,
    ) -> Result<(), Vec<String>> {
        let tls = matches!(target, Target::Https).then(|| settings.tls.clone());
        let (transport, http2) =
            self.add_service_transports(tls, &listener.service, &listener.host_header)?;
        let version = match target {
            Target::Http | Target::Https => settings.protocol,
            Target::Folder(_) | Target::Tcp(_) | Target::Udp => HttpVersion::Http1,
        };
        self.settings.listeners.push(listener);
        self.settings.service_wires.push(transport);
        self.settings.service_protocols.push(version.to_protocol(http2));
        self.settings.service_rules.push(rule.released);
        self.listeners.push(ConfiguredListener {
            target,
            settings,
            rule: rule.complete,
            routes: Vec::new(),
            in_process: None,
        });
        Ok(())
    }

    pub(super) fn clear_listeners(&mut self) {
        let is_restricted = |listener: &ConfiguredListener| {
            listener.rule.is_some() || listener.settings.access.private
        };
        if self.settings.service_rules.iter().any(Option::is_some)
            || self.listeners.iter().any(is_restricted)
        {
            let why = "this command ignores the file's listeners, including their own access keys; \
                       only service.access applies. To run the listeners, use pico agent start";
            self.warnings.push(why.into());
        }
        self.settings.listeners.clear();
        self.settings.service_wires.clear();
        self.settings.service_protocols.clear();
        self.settings.service_rules.clear();
        self.listeners.clear();
        self.gates = PrivateLinks::default();
        self.public_ports.clear();
        self.dialers.clear();
    }

    /// Completes the listeners of the released `settings`, which a program may have changed.
    pub(super) fn complete_listeners(&self, listeners: &mut [ListenerOptions]) {
        let tcp = self.tcp_listeners();
        for (index, listener) in listeners.iter_mut().enumerate() {
            listener.has_ignored_guard = self.has_ignored_guard;
            listener.tcp = tcp.get(&Address::new(&listener.endpoint, &listener.service)).copied();
            match self.listeners.get(index) {
                Some(configured) => configured.apply(listener, &self.gates),
                None => self.defaults.apply_to_listener(listener),
            }
        }
    }

    /// Returns the options of the TCP listeners by address, so that such a listener still serves
    /// TCP if a program reorders `settings.listeners`.
    pub(super) fn tcp_listeners(&self) -> BTreeMap<&Address, TcpOptions> {
        let mut all = BTreeMap::new();
        for listener in &self.listeners {
            if let Target::Tcp(address) = &listener.target {
                all.insert(address, listener.settings.tcp_options());
            }
        }
        all
    }
}
