//! The check of custom domains: the exact hosts of the endpoint rules, and the managed domains.

use super::context::Context;
use super::dns::{Resolver, resolver_problem};
use super::origin::Origin;
use super::path_diagnostics::PathDiagnostics;
use super::probe::ACCESS_DENIED_ALERT;
use super::web_server::WebServer;
use super::{Outcome, Problem, caa, certificates, join_with_commas};
use crate::commands::admin::Session;
use pico_core::host::Fault;
use pico_core::internal::api::management::Domain;
use pico_core::internal::certificates::Row;
use pico_core::log_event::TlsError;
use pico_io::http_client::Error;
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Checks the DNS records and the certificates of the custom domains.
pub(super) fn check(cx: &mut Context) -> Result<Outcome, Problem> {
    let mut problems = Vec::new();
    if cx.skip_if_proxied().is_some() {
        cx.custom_domains.hosts.clear();
    } else if let Some(admin) = &mut cx.admin {
        problems = cx.custom_domains.add_managed(admin);
    }
    // Without a public URL, the server's public addresses are unknown.
    let is_needed = cx.target.profile.public_url.is_some() && !cx.custom_domains.hosts.is_empty();
    let origins = cx.origins.iter().filter(|_| is_needed);
    let server: BTreeSet<_> = origins
        .flat_map(|origin| cx.resolver.lookup_addresses(&origin.host).unwrap_or_default())
        .collect();
    let server = Vec::from_iter(server);
    let outcome = match cx.custom_domains.check(&server, &cx.resolver, &cx.path_diagnostics()) {
        Ok(outcome) => outcome,
        // Skip the remaining checks, which would fail for the same reason.
        Err(first) => return Err(Problem { others: problems, ..first }),
    };
    if cx.skip_if_proxied().is_none() {
        let certificates = cx.custom_domains.certificates.iter().take(LOOKUPS_MAX);
        problems.extend(caa::check(cx, certificates.map(|row| &*row.name)).err());
    }
    if let Some(front) = WebServer::detect(&cx.target) {
        let hosts = cx.custom_domains.hosts.iter().take(LOOKUPS_MAX).cloned();
        problems.extend(front.check_certificates(hosts).err());
    }
    problems.extend(check_certificate_files(cx).err());
    Problem::all(problems)?;
    Ok(check_own_domains(cx).unwrap_or(outcome))
}

/// Checks the status of a tenant's domains. A tenant has no access to the data of the other checks.
fn check_own_domains(cx: &mut Context) -> Option<Outcome> {
    if cx.admin.is_some() {
        return None;
    }
    let (active, others): (Vec<_>, Vec<_>) =
        fetch_domains(cx.api()?).into_iter().partition(|domain| domain.status == "active");
    if others.is_empty() {
        let names = join_with_commas(active.iter().map(|domain| &domain.name));
        return (!active.is_empty()).then(|| Outcome::Passed(format!("active: {names}")));
    }
    cx.has_open_problems = true;
    let details = others.iter().map(|domain| format!("{}: {}", domain.name, domain.message));
    Some(Outcome::Advice("these domains are not active:".into(), details.collect()))
}

fn fetch_domains(api: &mut Session) -> Vec<Domain> {
    let text = api.get("/domains?limit=1000").unwrap_or_default();
    let page: Value = serde_json::from_str(&text).unwrap_or_default();
    serde_json::from_value(page["domains"].clone()).unwrap_or_default()
}

/// Checks that clients get a certificate for each host, if the server has only certificate files.
fn check_certificate_files(cx: &mut Context) -> Result<(), Problem> {
    let profile = &cx.target.profile;
    let has_proxy_url = profile.public_url.is_some() || profile.proxy_url.is_some();
    let proxy = cx.public_origin().clone();
    let domains = &cx.custom_domains;
    if !has_proxy_url || !proxy.uses_tls || domains.names_in_files.is_empty() {
        return Ok(());
    }
    let mut uncovered = Vec::new();
    for host in domains.hosts.iter().take(LOOKUPS_MAX).filter(|host| !domains.is_in_files(host)) {
        // A CDN, a web server or a service with TLS passthrough can have its own certificate.
        let addresses = cx.resolver.lookup_addresses(host).unwrap_or_default();
        let origin =
            Origin { host: host.clone(), record_name: host.clone(), addresses, ..proxy.clone() };
        if cx.requester.probe(&origin).is_err_and(|error| is_wrong_name(&error)) {
            uncovered.push(host.replace("pico-doctor.", "*."));
        }
    }
    if uncovered.is_empty() {
        return Ok(());
    }
    let names = join_with_commas(uncovered);
    Err(Problem::new(
        format!("no certificate file covers {names}, so HTTPS clients get a certificate error"),
        cx.target.operator_fix(
            "add a certificate for each name to proxy.tls.cert and its key to proxy.tls.key, \
             because the server orders none",
        ),
    ))
}

/// Returns whether a handshake failed because the server has no certificate for the name.
const fn is_wrong_name(error: &Error) -> bool {
    let (Error::Connect(fault) | Error::Transport(fault)) = error else { return false };
    matches!(fault, Fault::Tls(TlsError::WrongName | TlsError::Refused(ACCESS_DENIED_ALERT)))
}

/// The custom domains of a server.
#[derive(Default)]
pub(super) struct CustomDomains {
    /// The hosts whose DNS records are checked.
    pub(super) hosts: Vec<String>,
    /// The automatic certificates of custom domains.
    pub(super) certificates: Vec<Row>,
    /// The names in the proxy port's certificate files. Empty if the server orders certificates.
    pub(super) names_in_files: Vec<String>,
}

impl CustomDomains {
    /// Adds the managed domains, except for claims, if the admin port lists them. Returns the
    /// problems of wildcards that are not active, because only the nodes check a challenge record.
    fn add_managed(&mut self, admin: &mut Session) -> Vec<Problem> {
        let mut problems = Vec::new();
        for Domain { name, verified, status, message, .. } in fetch_domains(admin) {
            if verified && name.starts_with('*') && status != "active" {
                let what = format!("the domain {name} has the status {status}");
                problems.push(Problem::new(what, message));
                continue;
            }
            let name = name.replace('*', "pico-doctor");
            if verified && !self.hosts.contains(&name) {
                self.hosts.push(name);
            }
        }
        problems
    }

    /// Returns whether a certificate file covers `host`. A wildcard covers one label.
    fn is_in_files(&self, host: &str) -> bool {
        let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        self.names_in_files.iter().any(|name| name == host || Some(name) == wildcard.as_ref())
    }

    /// Checks that every host resolves to a CDN or to addresses in `server`, unless that is empty,
    /// and that no certificate is failing. Reports all broken domains, with the fix for the first.
    fn check(
        &self,
        server: &[IpAddr],
        resolver: &Resolver,
        diagnostics: &PathDiagnostics<'_>,
    ) -> Result<Outcome, Problem> {
        let hosts = self.hosts.iter().take(LOOKUPS_MAX);
        let is_behind_cdn = |host: &str| {
            let addresses = resolver.lookup_addresses(host).unwrap_or_default();
            let foreign = addresses.into_iter().find(|ip| !server.contains(ip));
            foreign.is_some_and(|ip| diagnostics.is_proxy(host, ip))
        };
        let mut broken: Vec<(&String, Problem)> = Vec::new();
        let mut behind_cdn = Vec::new();
        for host in hosts.clone() {
            let Some(problem) = dns_problem(host, server, resolver) else { continue };
            if broken.len() < FAILED_PROBES_MAX && is_behind_cdn(host) {
                behind_cdn.push(host);
            } else {
                broken.push((host, problem));
            }
        }
        for row in &self.certificates {
            if broken.iter().all(|(name, _)| **name != row.name) {
                broken.extend(
                    certificates::certificate_problem(row, resolver)
                        .map(|problem| (&row.name, problem)),
                );
            }
        }
        let mut broken = broken.into_iter();
        if let Some((_, mut first)) = broken.next() {
            if broken.len() > 0 {
                first.description = format!(
                    "{}. Also broken: {}",
                    first.description,
                    join_with_commas(broken.map(|entry| entry.0))
                );
            }
            return Err(first);
        }
        if !behind_cdn.is_empty() {
            let headline = format!("a CDN answers for {}", join_with_commas(behind_cdn));
            return Ok(Outcome::Advice(headline, vec![CDN_ADVICE.into()]));
        }
        let names = hosts.chain(self.certificates.iter().map(|row| &row.name));
        Ok(match names.collect::<BTreeSet<_>>() {
            names if names.is_empty() => Outcome::Skipped("no custom domain is known".into()),
            _ if self.hosts.len() > LOOKUPS_MAX => {
                Outcome::Passed(format!("the first {LOOKUPS_MAX} of {}", self.hosts.len()))
            }
            names => Outcome::Passed(join_with_commas(names)),
        })
    }
}

fn dns_problem(host: &str, server: &[IpAddr], resolver: &Resolver) -> Option<Problem> {
    let addresses = match resolver.lookup_addresses(host) {
        Ok(addresses) => addresses,
        Err(why) => return Some(resolver_problem(host, &why)),
    };
    let target = if server.is_empty() { "the server".into() } else { join_with_commas(server) };
    let fix = format!("point the A and AAAA records of {host} to {target}");
    if addresses.is_empty() {
        return Some(Problem::new(format!("{host} does not resolve"), fix));
    }
    let foreign = addresses.iter().find(|ip| !server.is_empty() && !server.contains(ip))?;
    Some(Problem::new(
        format!("{host} resolves to {foreign}, which is not an address of the server"),
        fix + ", unless a CDN at that address forwards to the server",
    ))
}

/// Maximum number of hosts that are resolved, one after the other.
const LOOKUPS_MAX: usize = 200;
/// The number of broken domains after which no address is probed, because each probe can time out.
const FAILED_PROBES_MAX: usize = 3;
const CDN_ADVICE: &str = "check that the CDN forwards to this server; Pico orders a certificate \
    for such a domain only if the endpoints file lists it";
