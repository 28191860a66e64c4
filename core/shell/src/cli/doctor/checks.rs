//! The checks of `pico doctor`. Each relies on the ones before it.

use super::dns::{self, Delegation, PROPAGATION, Resolver, resolver_failed};
use super::domains::{Domains, LOOKUPS_MAX};
use super::obstacles::Obstacles;
use super::origin::Origin;
use super::probe::connect;
use super::subject::Subject;
use super::tunnel::{Open, TestTunnel};
use super::web_server::{self, WebServer};
use super::{Outcome, Problem, caa, certificates, clock, cluster, list};
use crate::cli::admin::Session;
use crate::cli::cert::quoted;
use crate::cli::endpoint_name;
use crate::cli::local_node::{LocalNode, reachable};
use http::Method;
use pico_core::internal::certificates::Row;
use pico_io::config::Acme;
use pico_io::http_client::{Client, Error, Request, Response, Url};
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use pico_io::sys::platform::Platform;
use pico_io::transport::proxy::{ProxyChoice, ProxyUrl, variable};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use std::{io, thread};

/// The state that the checks share.
pub(super) struct Checks {
    subject: Subject,
    resolver: Resolver,
    admin: Option<Session>,
    client: Client,
    /// The endpoint for the test request, or `None` if the token allows only fixed names.
    endpoint: Option<String>,
    /// The server's URL for agents, followed by its other public URLs. The URL for
    /// endpoints is the last.
    origins: Vec<Origin>,
    /// Each delegated challenge zone, with the addresses of its servers if they are known.
    zones: Vec<(String, Vec<IpAddr>)>,
    custom: Domains,
    acme: Option<Acme>,
    /// Whether a port requires a client certificate, and none was given.
    lacks_certificate: bool,
    /// Whether the server gets a certificate for each endpoint, which a test must not waste.
    is_on_demand: bool,
    new_client: fn() -> Client,
    open_tunnel: Open,
}

impl Checks {
    pub(super) fn new<P: Platform>(subject: Subject, resolver: Resolver) -> Result<Self, Failure> {
        let profile = &subject.profile;
        let endpoint = endpoint_name::temporary(profile.token.as_deref())?;
        let mut origins = vec![Origin::parse(&profile.url)?];
        origins.extend(profile.proxy_url.as_deref().map(Origin::parse).transpose()?);
        if let Some(url) = &profile.public_url {
            let mut wildcard = Origin::parse(url)?;
            wildcard.host =
                wildcard.host.replace('*', endpoint.as_deref().unwrap_or("pico-doctor"));
            origins.push(wildcard);
        }
        let admin = subject.admin()?.map(Session::connect::<P>).transpose()?;
        let mut client = Client::new::<P>();
        client.redirects_max = 0;
        client.use_proxy = resolver.is_system();
        client.tls.clone_from(&subject.tls);
        Ok(Self {
            subject,
            resolver,
            admin,
            client,
            endpoint,
            origins,
            zones: Vec::new(),
            custom: Domains::default(),
            acme: None,
            lacks_certificate: false,
            is_on_demand: false,
            new_client: Client::new::<P>,
            open_tunnel: TestTunnel::open::<P>,
        })
    }

    /// Checks that the node would start with its configuration.
    pub(super) fn config(&mut self) -> Result<Outcome, Problem> {
        let Some(node) = self.subject.node() else {
            return Ok(Outcome::Skipped("the configuration is on the server".into()));
        };
        let path = quoted(&node.path);
        let server = node.load().map_err(|why| {
            let fix = format!("correct the file until pico config check {path} succeeds");
            Problem::new(why.0.replace('\n', "; "), fix)
        })?;
        self.custom.hosts =
            server.node.endpoints.rules().exact_hosts().map(|(host, _)| host.into()).collect();
        self.acme = server.acme;
        Ok(Outcome::Passed(format!("{path} is valid")))
    }

    /// Checks that the server's names resolve, that the challenge zones are delegated, and that
    /// CAA records allow the CA.
    pub(super) fn dns(&mut self) -> Result<Outcome, Problem> {
        if let Some(skipped) = self.behind_proxy() {
            return Ok(skipped);
        }
        let (mut found, mut origins) = (Vec::new(), self.origins.clone());
        for origin in &mut origins {
            origin.addresses = self.resolve(&origin.host, &origin.name)?;
            let text = format!("{} is {}", origin.name, list(&origin.addresses));
            if origin.host.parse::<IpAddr>().is_err() && !found.contains(&text) {
                found.push(text);
            }
        }
        self.origins = origins;
        for origin in self.other_wildcards()? {
            found.push(format!("{} is {}", origin.name, list(&origin.addresses)));
            self.origins.insert(1, origin);
        }
        let node = self.subject.node().filter(|node| node.get(DNS_ADDRESS).is_some());
        let wildcards = node.iter().flat_map(|node| node.acme_domains());
        for domain in wildcards.filter_map(|name| name.strip_prefix("*.")) {
            let zone = format!("_acme-challenge.{}", domain.trim_end_matches('.')).to_lowercase();
            let server = node.and_then(|node| node.get("acme.dns.name-server")).unwrap_or(domain);
            let (text, addresses) = self.delegation(&zone, server.trim_end_matches('.'))?;
            found.push(text);
            self.zones.push((zone, addresses));
        }
        found.extend(self.check_caa(self.acme_domains())?);
        if found.is_empty() {
            return Ok(Outcome::Skipped("the server has no host name".into()));
        }
        Ok(Outcome::Passed(found.join("; ")))
    }

    /// Resolves the wildcards in `acme.domains` other than that of the public URL. A wildcard that
    /// covers custom domains needs no record of its own.
    fn other_wildcards(&self) -> Result<Vec<Origin>, Problem> {
        let is_needed = |domain: &&str| {
            let is_below = |host: &String| host.split_once('.').is_some_and(|it| it.1 == *domain);
            !is_below(&self.public().name) && !self.custom.hosts.iter().any(is_below)
        };
        let domains = self.acme_domains().filter_map(|name| name.strip_prefix("*."));
        domains.filter(is_needed).map(|it| self.public().for_wildcard(it, &self.resolver)).collect()
    }

    fn check_caa<'a>(
        &self,
        names: impl Iterator<Item = &'a str>,
    ) -> Result<Option<String>, Problem> {
        let Some(acme) = &self.acme else { return Ok(None) };
        caa::check(names, &self.resolver, || {
            if acme.has_public_ca() {
                return vec!["letsencrypt.org".into()];
            }
            self.get_directory().map(|it| caa::identities(&it.body)).unwrap_or_default()
        })
    }

    /// Describes the delegation of `zone`, and returns the addresses of its servers.
    fn delegation(&self, zone: &str, expected: &str) -> Result<(String, Vec<IpAddr>), Problem> {
        let record = format!("the DNS record: {zone}. NS {expected}.");
        let delegation = self.resolver.delegation(zone);
        // A stopped node does not answer for its zone. The check of the ports reports that.
        if matches!(delegation, Ok(Delegation::Unanswered) | Err(_))
            && self.subject.node().is_some_and(|it| connect(reachable(it.server.admin)).is_err())
        {
            return Ok((format!("{zone} cannot be checked until the node runs"), Vec::new()));
        }
        let cause = || {
            let addresses = self.resolver.addresses(expected).ok()?;
            addresses.iter().find_map(|ip| self.obstacles().of_name_server(expected, *ip))
        };
        let unanswered = |why: &dyn Display| {
            let fix = format!("open port 53 (UDP and TCP) in the firewall, and check {record}");
            Problem::new(format!("the DNS server cannot resolve {zone} ({why})"), fix)
                .caused_by(cause())
        };
        // The resolver has answered for other names, so a timeout is that of the delegation.
        match delegation.map_err(|why| unanswered(&why))? {
            Delegation::Servers(servers) => {
                let addresses = servers.iter().map(|server| self.resolve(server, server));
                let addresses = addresses.collect::<Result<Vec<_>, _>>()?.concat();
                Ok((format!("{zone} is delegated to {}", servers.join(", ")), addresses))
            }
            // A wildcard CNAME record also matches this name, but delegates nothing.
            Delegation::Alias(target) if !target.starts_with("_acme-challenge.") => {
                Err(Problem::new(
                    format!("{zone} is an alias for {target}"),
                    format!("create {record}"),
                ))
            }
            Delegation::Alias(target) => {
                Ok((format!("{zone} is an alias for {target}"), self.resolve(expected, expected)?))
            }
            Delegation::Unanswered => Err(unanswered(&"SERVFAIL")),
            Delegation::Missing => Err(Problem::new(
                format!("{zone} is not delegated, so the CA cannot validate the wildcard"),
                format!("create {record} If it exists, {PROPAGATION}"),
            )),
        }
    }

    /// Checks that the web server in front of the node forwards its names.
    pub(super) fn web_server(&mut self) -> Result<Outcome, Problem> {
        self.obstacles().check_running()?;
        let Some(front) = WebServer::of(&self.subject).filter(|_| self.behind_proxy().is_none())
        else {
            return Ok(Outcome::Skipped("connections go through a proxy".into()));
        };
        front.check(&self.origins, (self.new_client)()).map_err(|problem| {
            // nginx cannot serve a name before the node has its certificate.
            let all = self.admin.as_mut().map(certificates::fetch).unwrap_or_default();
            let mut missing = all.iter().filter(|row| self.is_own(row) && row.not_after.is_none());
            missing.find_map(|row| certificates::problem(row, &self.resolver)).unwrap_or(problem)
        })
    }

    /// Checks that every address of the server accepts connections on every public port.
    pub(super) fn ports(&mut self) -> Result<Outcome, Problem> {
        self.obstacles().check_running()?;
        if let Some(skipped) = self.behind_proxy() {
            return Ok(skipped);
        }
        let mut targets: Vec<SocketAddr> = Vec::new();
        for Origin { addresses, port, .. } in &self.origins {
            targets.extend(addresses.iter().map(|ip| SocketAddr::from((*ip, *port))));
        }
        let mut plain = BTreeMap::new();
        if let Some(port) = self.obstacles().http_port {
            // The upstream port may have addresses of its own.
            let proxies = self.origins.iter().filter(|origin| origin.port == self.public().port);
            for Origin { addresses, host, .. } in proxies {
                plain.extend(addresses.iter().map(|ip| (SocketAddr::new(*ip, port), host.clone())));
            }
        }
        targets.extend(plain.keys());
        let mut reached = BTreeSet::new();
        for target in targets {
            let Err(why) = reached.get(&target).map_or_else(|| connect(target), |_| Ok(())) else {
                reached.insert(target);
                continue;
            };
            // Many networks have no IPv6, which is not a problem of the server.
            let is_unroutable =
                [io::ErrorKind::NetworkUnreachable, io::ErrorKind::AddrNotAvailable]
                    .contains(&why.kind());
            if !(target.is_ipv6() && is_unroutable && reached.iter().any(SocketAddr::is_ipv4)) {
                let what = format!("cannot connect to {target}: {why}");
                let cause = self.obstacles().of_connection(target);
                return Err(Problem::new(what, self.firewall_fix(target, "TCP")).caused_by(cause));
            }
        }
        for origin in &mut self.origins {
            origin.addresses.retain(|ip| reached.contains(&(*ip, origin.port).into()));
        }
        let mut found = format!("connected to {}", list(&reached));
        let obstacles = self.obstacles();
        for (target, host) in plain.iter().filter(|(target, _)| reached.contains(*target)) {
            obstacles.check_http(host, *target)?;
        }
        let bound = obstacles.dns_address.map_or(dns::PORT, |address| address.port());
        let port = self.public_port(bound, dns::PORT);
        for (zone, addresses) in &self.zones {
            let has_ipv6 = reached.iter().any(SocketAddr::is_ipv6);
            let usable = addresses.iter().filter(|ip| ip.is_ipv4() || has_ipv6);
            for server in usable.map(|ip| SocketAddr::from((*ip, port))) {
                dns::check_authority(zone, server).map_err(|why| {
                    let what = format!("{server} does not answer for {zone} over {why}");
                    let host = self.acme.as_ref().and_then(|acme| acme.name_server.as_deref());
                    let host = host.unwrap_or(zone.trim_start_matches("_acme-challenge."));
                    Problem::new(what, self.firewall_fix(server, "UDP and TCP"))
                        .caused_by(obstacles.of_name_server(host, server.ip()))
                })?;
            }
        }
        if !self.zones.is_empty() {
            found = format!("{found}; DNS challenges are answered on port {port}");
        }
        Ok(Outcome::Passed(found))
    }

    /// Checks that every address presents a valid certificate for every name, and that no renewal
    /// is failing.
    pub(super) fn certificate(&mut self) -> Result<Outcome, Problem> {
        let all = self.admin.as_mut().map(certificates::fetch).unwrap_or_default();
        let (known, custom): (Vec<_>, _) = all.into_iter().partition(|row| self.is_own(row));
        self.custom.certificates = custom;
        if let Some((row, problem)) =
            known.iter().find_map(|row| Some((row, certificates::problem(row, &self.resolver)?)))
        {
            let problem = problem.caused_by(self.obstacles().of_order(row, &self.resolver));
            return Err(match (&mut self.admin, self.subject.node()) {
                (Some(admin), Some(node)) if row.file.is_none() => {
                    cluster::blame_join(problem, admin, &node.server, &self.resolver)
                }
                _ => problem,
            });
        }
        let mut names = BTreeSet::new();
        for origin in self.origins.clone().into_iter().filter(|origin| origin.secure) {
            let each = origin.addresses.iter().map(|ip| vec![*ip]);
            // Behind a proxy, the addresses are unknown.
            for addresses in each.chain(origin.addresses.is_empty().then(Vec::new)) {
                let origin = Origin { addresses, ..origin.clone() };
                let Err(error) = self.get(&origin, &[]) else { continue };
                if self.subject.tls.cert.is_some() || !certificates::requires_mtls(&error) {
                    let problem = certificates::handshake_problem(&self.subject, &origin, &error);
                    return Err(problem.caused_by(self.obstacles().of_request(&origin)));
                }
                self.lacks_certificate = true;
            }
            names.insert(origin.name);
        }
        if names.is_empty() {
            return Ok(Outcome::Skipped("the server does not use TLS".into()));
        }
        let expiry = known.iter().filter_map(|one| one.not_after).min().and_then(Clock::utc);
        let expiry = expiry.map(|at| format!(", until {at}")).unwrap_or_default();
        Ok(Outcome::Passed(format!("valid for {}{expiry}", list(&names))))
    }

    /// Returns `false` for the automatic certificate of a custom domain.
    fn is_own(&self, row: &Row) -> bool {
        let mut domains = self.subject.node().into_iter().flat_map(LocalNode::acme_domains);
        row.file.is_some()
            || self.origins.iter().any(|origin| origin.name == row.name)
            || domains.any(|name| name.eq_ignore_ascii_case(&row.name))
    }

    /// Compares this machine's clock with the `Date` header of the CA or of the server.
    pub(super) fn clock(&mut self) -> Result<Outcome, Problem> {
        let (peer, response) = match self.subject.node() {
            Some(node) if node.get("acme.domains").is_none() => {
                return Ok(Outcome::Skipped("no ACME CA is configured to compare with".into()));
            }
            Some(_) => ("the CA", self.get_directory()?),
            None => {
                let origin = self.origins[0].clone();
                let response = self.get(&origin, &[]);
                if response.is_err() && self.lacks_certificate {
                    return Ok(Outcome::Skipped(NEEDS_MTLS.into()));
                }
                ("the server", response.map_err(|error| self.request_problem(&origin, &error))?)
            }
        };
        clock::compare(peer, &response)
    }

    /// Fetches the ACME directory, as the node does.
    fn get_directory(&self) -> Result<Response, Problem> {
        let get = |key| self.subject.node().and_then(|node| node.get(key));
        let url = self.subject.node().map_or("", LocalNode::acme_directory);
        let problem = |why: String| {
            let fix = "allow outbound HTTPS, and check acme.directory and acme.root-cas";
            Problem::new(format!("cannot get the time from the CA at {url}: {why}"), fix)
        };
        let mut client = (self.new_client)();
        client.redirects_max = 0;
        client.tls.root_cas = get("acme.root-cas").map(Into::into);
        if !self.resolver.is_system() {
            let host = Origin::parse(url).map_err(|why| problem(why.0))?.host;
            let addresses =
                self.resolver.addresses(&host).map_err(|why| problem(why.to_string()))?;
            client.hosts.insert(host, addresses);
            client.use_proxy = false;
        }
        let request = Request::new(Method::GET, Url::parse(url).map_err(problem)?);
        client.send(request).map_err(|why| problem(why.to_string()))
    }

    /// Checks that the node has joined its cluster, and that all members are alive.
    pub(super) fn cluster(&mut self) -> Result<Outcome, Problem> {
        let Some(admin) = &mut self.admin else {
            return Ok(Outcome::Skipped("the profile has no admin access".into()));
        };
        let seeds = self.subject.node().map_or(&[][..], |node| &node.server.join);
        cluster::check(admin, seeds, &self.resolver)
    }

    /// Registers a temporary endpoint, and sends a request to it through the public URL.
    pub(super) fn tunnel(&mut self) -> Result<Outcome, Problem> {
        if self.lacks_certificate {
            return Ok(Outcome::Skipped(NEEDS_MTLS.into()));
        }
        let Some(endpoint) = self.endpoint.clone() else {
            return Ok(Outcome::Skipped("the token allows no temporary endpoint name".into()));
        };
        let has_rules = self.subject.node().is_some_and(|it| it.get(RULES_FILE).is_some());
        if has_rules && self.subject.profile.token.is_none() {
            return Ok(Outcome::Skipped("agents need a token from an identity provider".into()));
        }
        let server = &self.origins[0];
        let address = server.addresses.first().filter(|_| !self.resolver.is_system());
        let tunnel = (self.open_tunnel)(&self.subject, &endpoint, address.copied(), &|| {
            self.obstacles().of_request(server)
        })?;
        let profile = &self.subject.profile;
        let bearer = profile.token.as_ref().map(|token| format!("Bearer {token}"));
        let mut headers = Vec::new();
        headers.extend(profile.public_url.is_none().then_some(("x-pico-endpoint", &*endpoint)));
        let origin = self.public().clone();
        let mut response = self.get(&origin, &headers);
        for _ in 0..RETRIES {
            let status = response.as_ref().map_or(0, |response| response.head.status.as_u16());
            match (status, &bearer) {
                (401, Some(bearer)) if headers.iter().all(|(name, _)| *name != AUTHORIZATION) => {
                    headers.push((AUTHORIZATION, bearer));
                }
                // Another worker or node may not have learned of the tunnel yet.
                (502 | 503, _) => thread::park_timeout(RETRY_DELAY),
                _ => break,
            }
            response = self.get(&origin, &headers);
        }
        let Response { head, body } =
            response.map_err(|why| self.request_problem(&origin, &why))?;
        if !tunnel.has_sent(&body) {
            let error = serde_json::from_slice::<pico_core::internal::api::Error>(&body);
            let error =
                error.as_ref().map_or("the response is not from the tunnel", |it| &it.error);
            let fix = "check that all addresses in DNS belong to one cluster, and that no \
                endpoint rule or token requirement blocks the request";
            let what = format!("{} returned {}: {error}", origin.url(), head.status.as_u16());
            // The test service must not answer the probe.
            drop(tunnel);
            let cause = self.obstacles().of_request(&origin);
            return Err(Problem::new(what, self.subject.for_operator(fix)).caused_by(cause));
        }
        if WebServer::of(&self.subject).is_some() {
            headers.extend(web_server::FORGED);
            let response = self.get_path(&origin, "/forwarded", &headers);
            if let Some(Response { body, .. }) = response.ok().filter(|it| it.head.status == 200) {
                web_server::check_forwarding(&String::from_utf8_lossy(&body), origin.secure)?;
            }
        }
        Ok(Outcome::Passed(format!("a request to {} passed through a tunnel", origin.url())))
    }

    /// Checks the provider for browser login.
    pub(super) fn login(&mut self) -> Result<Outcome, Problem> {
        super::login::check(&self.subject, (self.new_client)())
    }

    /// Checks the DNS records and the certificates of the custom domains.
    pub(super) fn domains(&mut self) -> Result<Outcome, Problem> {
        if self.behind_proxy().is_some() {
            self.custom.hosts.clear();
        } else if let Some(admin) = &mut self.admin {
            self.custom.add_managed(admin);
        }
        // Without a public URL, the server's public addresses are unknown.
        let is_needed = self.subject.profile.public_url.is_some() && !self.custom.hosts.is_empty();
        let origins = self.origins.iter().filter(|_| is_needed);
        let server: BTreeSet<_> =
            origins.flat_map(|it| self.resolver.addresses(&it.host).unwrap_or_default()).collect();
        let outcome = self.custom.check(&Vec::from_iter(server), &self.resolver)?;
        if self.behind_proxy().is_none() {
            self.check_caa(self.custom.certificates.iter().take(LOOKUPS_MAX).map(|it| &*it.name))?;
        }
        if let Some(front) = WebServer::of(&self.subject) {
            front.check_certificates(self.custom.hosts.iter().take(LOOKUPS_MAX).cloned())?;
        }
        Ok(outcome)
    }

    fn public(&self) -> &Origin {
        &self.origins[self.origins.len() - 1]
    }

    fn acme_domains(&self) -> impl Iterator<Item = &str> {
        self.acme.iter().flat_map(|acme| &acme.domains).map(String::as_str)
    }

    fn obstacles(&self) -> Obstacles<'_> {
        let redirect = self.subject.node().and_then(|node| node.server.redirect);
        Obstacles {
            subject: &self.subject,
            public: self.public(),
            http_port: redirect.map(|bound| self.public_port(bound.port(), 80)),
            dns_address: self.acme.as_ref().and_then(|acme| acme.dns_address),
            new_client: self.new_client,
        }
    }

    /// Returns the addresses of `host`, whose DNS record is called `name`.
    fn resolve(&self, host: &str, name: &str) -> Result<Vec<IpAddr>, Problem> {
        let addresses = self.resolver.addresses(host).map_err(|why| resolver_failed(host, &why))?;
        if addresses.is_empty() {
            let fix = format!("create the DNS record: {name}. A <the server's public address>");
            let fix = format!("{}. If it exists, {PROPAGATION}", self.subject.for_operator(&fix));
            return Err(Problem::new(format!("{name} does not resolve"), fix));
        }
        Ok(addresses)
    }

    /// Skips a check that needs direct access to the internet, if HTTPS goes through a proxy.
    fn behind_proxy(&self) -> Option<Outcome> {
        let Origin { host, port, secure, .. } = &self.origins[0];
        match ProxyUrl::Unset.choose((host, *port), *secure, variable) {
            ProxyChoice::By(proxy, _) if self.client.use_proxy => {
                Some(Outcome::Skipped(format!("connections go through the proxy {proxy}")))
            }
            ProxyChoice::By(..) | ProxyChoice::Direct | ProxyChoice::Unusable(..) => None,
        }
    }

    /// Returns the port at which the internet reaches a listener on the port `bound`. If the HTTPS
    /// port is mapped to another, as in a container, the others presumably are too.
    fn public_port(&self, bound: u16, standard: u16) -> u16 {
        let https = self.subject.node().map(|node| node.server.proxy.port());
        if self.origins.last().map(|origin| origin.port) == https { bound } else { standard }
    }

    fn firewall_fix(&self, target: SocketAddr, protocols: &str) -> String {
        self.subject.for_operator(&format!(
            "check that a node runs at {}, or correct the DNS record, and open port {} \
             ({protocols}) in the firewall",
            target.ip(),
            target.port()
        ))
    }

    fn request_problem(&self, origin: &Origin, error: &Error) -> Problem {
        let what = format!("the request to {} failed: {error}", origin.url());
        Problem::new(what, self.subject.connection_fix(origin.port, "check the server's log"))
    }

    /// Requests the root path of `origin` from its known addresses.
    fn get(&mut self, origin: &Origin, headers: &[(&str, &str)]) -> Result<Response, Error> {
        let response = self.get_path(origin, "", headers);
        let is_refused = response.as_ref().is_err_and(web_server::lacks_certificate);
        if is_refused && origin.name.starts_with("*.") && !self.is_on_demand {
            self.is_on_demand = true;
            return self.get_path(origin, "", headers);
        }
        response
    }

    fn get_path(
        &mut self,
        origin: &Origin,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Response, Error> {
        self.client.tls.server_name = self.is_on_demand.then(|| web_server::stable_host(origin));
        if !origin.addresses.is_empty() {
            self.client.hosts.insert(origin.host.clone(), origin.addresses.clone());
        }
        let request = Url::parse(&(origin.url() + path)).and_then(|url| {
            let request = Request::new(Method::GET, url);
            headers.iter().try_fold(request, |request, (name, value)| request.header(name, value))
        });
        self.client.send(request.map_err(io::Error::other)?)
    }
}

const NEEDS_MTLS: &str = "the server requires a client certificate; pass --tls.cert and --tls.key";
const DNS_ADDRESS: &str = "acme.dns.bind-addr";
const RULES_FILE: &str = "upstream.auth.rules-file";
const AUTHORIZATION: &str = "x-pico-authorization";
const RETRIES: usize = 10;
const RETRY_DELAY: Duration = Duration::from_millis(200);
