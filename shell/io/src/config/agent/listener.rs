//! The settings of one listener, and their conversion to the options of the state machine.

use super::access::ServiceAccess;
use super::health_check::ServiceHealth;
use super::links::PrivateLinks;
use super::profiles::describe_tls;
use super::public_ports::PortRequest;
use super::{Agent, Folder, HttpVersion};
use crate::config::Refusal;
use crate::parse::config_error::ConfigError;
use crate::transport::tls::ClientTls;
use pico_core::agent::{BackendOptions, HostHeader, ListenerOptions, ReplicaRole, TcpOptions};
use pico_core::internal::agent::{ForwardedHost, HeaderRules, ProxyProtocol};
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
    pub(super) role: ReplicaRole,
}

/// What a listener forwards to.
#[derive(Clone, Debug)]
pub(super) enum Target {
    Http,
    Https,
    Folder(Folder),
    Tcp,
    Udp,
}

impl ListenerSettings {
    /// Copies the settings of a listener, except its transports and its rule.
    fn apply_to_listener(&self, listener: &mut ListenerOptions, target: &Target) {
        // The pattern names every field, so that the compiler reports a new one.
        let Self {
            host_header,
            forwarded_host,
            retry_for,
            headers,
            protocol: _,
            proxy_protocol,
            tls: _,
            health,
            access,
            spa: _,
            public_port,
            role,
        } = self;
        listener.public = access.public;
        listener.public_port = *public_port != PortRequest::Off;
        listener.role = *role;
        listener.retry_for = *retry_for;
        listener.headers.clone_from(headers);
        match target {
            Target::Http | Target::Https => {
                listener.host_header.clone_from(host_header);
                listener.forwarded_host = *forwarded_host;
                listener.health_check = health.to_check();
            }
            Target::Folder(folder) => listener.in_process = Some(folder.service()),
            Target::Tcp => {
                let mut options = TcpOptions::default();
                options.private = access.private;
                options.proxy_protocol = *proxy_protocol;
                options.half_open = crate::sys::half_open::IS_SUPPORTED;
                listener.tcp = Some(options);
                listener.health_check = health.to_check();
            }
            Target::Udp => {
                let mut options = TcpOptions::default();
                options.udp = true;
                listener.tcp = Some(options);
            }
        }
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
            role: _,
        } = self;
        backend.host_header.clone_from(host_header);
        backend.forwarded_host = *forwarded_host;
        backend.retry_for = *retry_for;
        backend.headers.clone_from(headers);
    }
}

impl Agent {
    /// Returns the role of the listeners that are set next.
    pub const fn default_role_mut(&mut self) -> &mut ReplicaRole {
        &mut self.defaults.role
    }

    /// Adds a listener that so far has its endpoint, service and rule. The errors are about its
    /// `tls` keys, and lack that prefix.
    pub(super) fn add_listener(
        &mut self,
        mut listener: ListenerOptions,
        target: Target,
        settings: &ListenerSettings,
    ) -> Result<(), Vec<ConfigError>> {
        settings.apply_to_listener(&mut listener, &target);
        let tls = matches!(target, Target::Https).then(|| settings.tls.clone());
        listener.tls = tls.as_ref().map(|tls| describe_tls(tls, &listener.host_header));
        let (transport, http2) =
            self.add_service_transports(tls, &listener.service, &listener.host_header)?;
        let version = match target {
            Target::Http | Target::Https => settings.protocol,
            Target::Folder(_) | Target::Tcp | Target::Udp => HttpVersion::Http1,
        };
        listener.transport = transport;
        listener.protocol = Some(version.to_protocol(http2));
        if let Target::Folder(folder) = target {
            self.add_folder(self.options.listeners.len(), None, folder);
        }
        self.options.listeners.push(listener);
        Ok(())
    }

    pub(super) fn clear_listeners(&mut self) {
        self.options.listeners.clear();
        self.folders.clear();
        self.links = PrivateLinks::default();
        self.public_ports.clear();
        self.services.clear();
    }

    /// Fails if the only listener would serve an endpoint of the configuration file without the
    /// restrictions that the file gives it.
    pub(super) fn check_replaced_listeners(&self) -> Result<(), Refusal> {
        let Some(new) = self.options.listeners.first() else { return Ok(()) };
        let is_private = |listener: &ListenerOptions| listener.tcp.is_some_and(|tcp| tcp.private);
        for old in &self.restricted_in_file {
            let is_replaced =
                old.endpoint == new.endpoint && old.tcp.is_some() == new.tcp.is_some();
            let drops_rule = old.rule.is_some() && old.rule != new.rule;
            if is_replaced && (drops_rule || is_private(old) && !is_private(new)) {
                return Err(Refusal(format!(
                    "this command would serve {} without the access keys of its listener in the \
                     configuration file; use pico agent start, or remove that listener",
                    new.endpoint
                )));
            }
        }
        Ok(())
    }
}
