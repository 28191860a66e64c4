//! What the checks know about the server. Each check relies on the findings of those before it.

use super::Outcome;
use super::dns::Resolver;
use super::domains::CustomDomains;
use super::origin::Origin;
use super::path_diagnostics::PathDiagnostics;
use super::requests::Requester;
use super::target::TargetServer;
use super::tunnel::{OpenTunnelFn, TestTunnel};
use crate::commands::admin::Session;
use crate::commands::admin_target::AdminTarget;
use crate::commands::endpoint_name;
use pico_io::config::Acme;
use pico_io::http_client::Client;
use pico_io::run::Failure;
use pico_io::sys::platform::Platform;
use pico_io::transport::proxy::{ProxyChoice, ProxyUrl, env_var};
use std::net::IpAddr;

/// The state that the checks share.
pub(super) struct Context {
    pub(super) target: TargetServer,
    pub(super) resolver: Resolver,
    pub(super) admin: Option<Session>,
    /// Why the admin port of a profile is unavailable.
    pub(super) admin_failure: Option<String>,
    /// The tenant API, for a profile without admin access.
    tenant_api: Option<Session>,
    /// The names of the checks that have failed so far.
    pub(super) failed_checks: Vec<&'static str>,
    /// Whether the server lists problems that fail no check.
    pub(super) has_open_problems: bool,
    pub(super) requester: Requester,
    /// The endpoint for the test request, or `None` if the token allows only fixed names.
    pub(super) test_endpoint: Option<String>,
    /// The server's URL for agents, followed by its other public URLs. The URL for
    /// endpoints is the last.
    pub(super) origins: Vec<Origin>,
    /// Each delegated challenge zone, with the addresses of its servers if they are known.
    pub(super) challenge_zones: Vec<(String, Vec<IpAddr>)>,
    pub(super) custom_domains: CustomDomains,
    pub(super) acme: Option<Acme>,
    /// Whether a port requires a client certificate, and none was given.
    pub(super) lacks_client_certificate: bool,
    pub(super) new_client: fn() -> Client,
    pub(super) open_tunnel: OpenTunnelFn,
}

impl Context {
    pub(super) fn new<P: Platform>(
        target: TargetServer,
        resolver: Resolver,
    ) -> Result<Self, Failure> {
        let profile = &target.profile;
        let endpoint = endpoint_name::temporary(profile.token.as_deref())?;
        let mut origins = vec![Origin::parse(&profile.url)?];
        origins.extend(profile.proxy_url.as_deref().map(Origin::parse).transpose()?);
        if let Some(url) = &profile.public_url {
            let mut wildcard = Origin::parse(url)?;
            wildcard.host =
                wildcard.host.replace('*', endpoint.as_deref().unwrap_or("pico-doctor"));
            origins.push(wildcard);
        }
        let connect = |mut api: AdminTarget| {
            api.tls.omits_alerts = true;
            Session::connect::<P>(api)
        };
        let mut admin = target.admin_target()?.map(connect).transpose()?;
        // A user's machine usually cannot reach the admin port, which is no fault of the server.
        let admin_failure =
            admin.as_mut().filter(|_| target.node().is_none()).and_then(Session::probe);
        admin.take_if(|_| admin_failure.is_some());
        let tenant_api = target.tenant_target().map(connect).transpose()?;
        let mut client = Client::new::<P>();
        client.redirects_max = 0;
        client.use_proxy = resolver.is_system();
        client.tls.clone_from(&target.tls);
        client.tls.omits_alerts = true;
        client.supplied_tls.clone_from(&target.supplied_tls);
        Ok(Self {
            target,
            resolver,
            admin,
            admin_failure,
            tenant_api,
            failed_checks: Vec::new(),
            has_open_problems: false,
            requester: Requester::new(client),
            test_endpoint: endpoint,
            origins,
            challenge_zones: Vec::new(),
            custom_domains: CustomDomains::default(),
            acme: None,
            lacks_client_certificate: false,
            new_client: Client::new::<P>,
            open_tunnel: TestTunnel::open::<P>,
        })
    }

    /// Returns the admin port, or else the tenant API, which has only the user's own objects.
    pub(super) fn api(&mut self) -> Option<&mut Session> {
        if self.admin.is_some() {
            return self.admin.as_mut();
        }
        // The DNS check has resolved the server's name, perhaps with another server.
        let Origin { host, addresses, .. } = self.origins.first()?;
        let session = self.tenant_api.as_mut()?;
        if !self.resolver.is_system() && !addresses.is_empty() {
            session.override_host(host, addresses);
        }
        Some(session)
    }

    pub(super) fn public_origin(&self) -> &Origin {
        &self.origins[self.origins.len() - 1]
    }

    pub(super) fn acme_domains(&self) -> impl Iterator<Item = &str> {
        self.acme.iter().flat_map(|acme| &acme.domains).map(String::as_str)
    }

    pub(super) fn path_diagnostics(&self) -> PathDiagnostics<'_> {
        let redirect = self.target.node().and_then(|node| node.server.redirect);
        PathDiagnostics {
            target: &self.target,
            probe_url: self.public_origin(),
            http_port: redirect.map(|bound| self.public_port(bound.port(), 80)),
            dns_address: self.acme.as_ref().and_then(|acme| acme.dns_address),
            new_client: self.new_client,
        }
    }

    /// Skips a check that needs direct access to the internet, if HTTPS goes through a proxy.
    pub(super) fn skip_if_proxied(&self) -> Option<Outcome> {
        let Origin { host, port, uses_tls: secure, .. } = &self.origins[0];
        match ProxyUrl::Unset.choose((host, *port), *secure, env_var) {
            ProxyChoice::Via(proxy, _) if self.resolver.is_system() => {
                Some(Outcome::Skipped(format!("connections go through the proxy {proxy}")))
            }
            ProxyChoice::Via(..) | ProxyChoice::Direct | ProxyChoice::Unusable(..) => None,
        }
    }

    /// Returns the port at which the internet reaches a listener on the port `bound`. If the HTTPS
    /// port is mapped to another, as in a container, the others presumably are too.
    pub(super) fn public_port(&self, bound: u16, standard: u16) -> u16 {
        let https = self.target.node().map(|node| node.server.proxy.port());
        if self.origins.last().map(|origin| origin.port) == https { bound } else { standard }
    }
}
