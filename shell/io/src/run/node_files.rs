//! Reloads a node's certificates, cluster keys, token keys and rules, endpoint rules, error page
//! and login secrets when their files change, and reports changes of its configuration file.

use super::invites::Invites;
use super::node_config::ConfigMonitor;
use super::watch::Watcher;
use crate::auth;
use crate::config::Server;
use crate::driver::mail::Mailboxes;
use crate::log;
use crate::login::Service;
use crate::sys::clock::Clock;
use crate::sys::file_watch::POLL_INTERVAL;
use crate::sys::platform::ignores_hangup;
use crate::sys::reload::Reloadable;
use crate::transport::stream::TransportFactory;
use crate::transport::tls::{CertificateSummary, Expiry, RenewalUrgency, TlsPort};
use pico_core::endpoints::Rules;
use pico_core::gossip::{Key, Keyring};
use pico_core::host::{Address, Port};
use pico_core::id::WorkerId;
use pico_core::internal::FileStatus;
use pico_core::internal::certificates::{CertificateUpdate, Row};
use pico_core::internal::digests::{digest, rules_digest};
use pico_core::internal::rules::NetworkSet;
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::node::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::mem::replace;
use std::sync::Arc;
use std::time::Duration;

/// Watches the node's files, if it has any.
///
/// The node receives the certificates' deadlines and the number of invalid files for its metrics, at
/// startup and whenever they change. `listed` holds the certificate files that the node started with.
pub(super) fn watch(
    server: &Server,
    transports: TransportFactory,
    mailboxes: Mailboxes<Message>,
    mut listed: Arc<Vec<Row>>,
    invites: Arc<Invites>,
    login: Option<Arc<Service>>,
    mut config: Option<ConfigMonitor>,
) -> io::Result<Option<Watcher>> {
    let ports = server.tls_ports.clone();
    let auth_ports = server.auth_ports.clone();
    let endpoints = server.endpoints.clone();
    let cluster_keys = server.cluster_keys.clone();
    let error_page = server.error_page.clone();
    let proxies = server.trusted_proxies_file.clone();
    let requires_tokens = server.node.token_ports.contains(&Port::Proxy);
    mailboxes.send_to_control_plane(endpoints_digest(&server.node.rules, requires_tokens));
    mailboxes.send_to_control_plane(cluster_keys_digest(&server.keyring));
    if cluster_keys.is_some() {
        mailboxes.send_to_control_plane(first_cluster_key_digest(&server.keyring));
    }
    auth_ports
        .iter()
        .flat_map(|port| port.digest_messages())
        .for_each(|digest| mailboxes.send_to_control_plane(digest));
    let mut report_login = login_digest_reporter(server);
    report_login(&mailboxes);
    let has_files =
        endpoints.is_some() || cluster_keys.is_some() || error_page.is_some() || proxies.is_some();
    if ports.is_empty() && auth_ports.is_empty() && login.is_none() && !has_files {
        return config.map(|config| watch_only_config(config, mailboxes)).transpose();
    }
    let mut monitors: Vec<_> = ports.iter().map(|_| ExpiryMonitor::default()).collect();
    let mut report_status = status_reporter();
    // If passthrough is already in use, the node has logged this warning at startup.
    let mut bypass =
        server.passthrough_bypass_warning().filter(|_| !server.node.rules.uses_passthrough());
    let mut no_provider =
        server.missing_provider_warning().filter(|_| !server.node.rules.uses_login());
    let poll = move || {
        // The configuration key of each invalid file.
        let mut invalid = Vec::new();
        for (port, monitor) in ports.iter().zip(&mut monitors) {
            if port.reload() {
                invalid.push(format!("{}.tls", port.name()));
            }
            monitor.check(port, &mailboxes);
        }
        invites.reload_root_cas();
        let rows = Arc::new(certificate_file_rows(&ports));
        if replace(&mut listed, Arc::clone(&rows)) != rows {
            mailboxes.send_to_control_plane(ToControlPlane::Certificates(
                CertificateUpdate::Files(rows),
            ));
        }
        if let Some(file) = &cluster_keys {
            let key = "cluster.keys-file";
            let kept = "the previous keys remain in use";
            let apply = |keys: Keyring| {
                let count = keys.len();
                transports.set_cluster_keys(&keys);
                mailboxes.send_to_control_plane(cluster_keys_digest(&keys));
                mailboxes.send_to_control_plane(first_cluster_key_digest(&keys));
                mailboxes.send(Address::Node, Message::set_cluster_keys(keys));
                log::file_reloaded(key, Some(count));
            };
            if file.poll(apply, |why| log::file_unusable(key, kept, why)) {
                invalid.push(key.into());
            }
        }
        if let Some(file) = &endpoints {
            let keys = file.reload_if_changed(|rules| {
                if let Some(warning) = bypass.take_if(|_| rules.uses_passthrough()) {
                    log::suspicious_setting(&warning);
                }
                if let Some(warning) = no_provider.take_if(|_| rules.uses_login()) {
                    log::suspicious_setting(&warning);
                }
                mailboxes.send_to_control_plane(endpoints_digest(&rules, requires_tokens));
                mailboxes.send(Address::Node, Message::set_rules(rules));
            });
            invalid.extend(keys.into_iter().map(String::from));
        }
        if let Some(file) = &error_page {
            let key = "proxy.error-page";
            let kept = "the previous page remains in use";
            let apply = |page| {
                mailboxes.send_to_control_plane(ToControlPlane::ErrorPage(page));
                log::file_reloaded(key, None);
            };
            if file.poll(apply, |why| log::file_unusable(key, kept, why)) {
                invalid.push(key.into());
            }
        }
        if proxies.as_ref().is_some_and(|file| reload_proxies(file, &mailboxes)) {
            invalid.push(PROXIES_KEY.into());
        }
        if login.as_ref().is_some_and(|login| login.reload_if_changed()) {
            invalid.push("login.client-secret-file".into());
        }
        report_login(&mailboxes);
        invalid.extend(auth::reload_if_changed(&auth_ports, &mailboxes));
        config.iter_mut().for_each(ConfigMonitor::poll);
        let unloaded = endpoints.as_ref().map_or(0, |file| file.unloaded_files().len());
        report_status(&mailboxes, invalid, unloaded, config.as_ref());
        POLL_INTERVAL
    };
    Watcher::spawn(Duration::ZERO, poll).map(Some)
}

/// Reloads the file of trusted proxies. Returns whether the file is invalid.
fn reload_proxies(file: &Reloadable<NetworkSet>, mailboxes: &Mailboxes<Message>) -> bool {
    let apply = |networks| {
        mailboxes.send_to_control_plane(ToControlPlane::ListedProxies(networks));
        log::file_reloaded(PROXIES_KEY, None);
    };
    file.poll(apply, |why| {
        log::file_unusable(PROXIES_KEY, "the previous proxies remain trusted", why);
    })
}

/// Watches the configuration file of a node that has nothing to reload. SIGHUP shuts such a node
/// down, so that its supervisor restarts it, unless the node could not start again.
fn watch_only_config(
    mut config: ConfigMonitor,
    mailboxes: Mailboxes<Message>,
) -> io::Result<Watcher> {
    let exits_on_request = !ignores_hangup();
    let mut report_status = status_reporter();
    Watcher::spawn_with_reload_flag(Duration::ZERO, move |is_requested| {
        config.poll();
        report_status(&mailboxes, Vec::new(), 0, Some(&config));
        if is_requested && exits_on_request && !config.file().is_invalid() {
            mailboxes.send(Address::Node, Message::drain());
        }
        POLL_INTERVAL
    })
}

/// Returns a function that reports the state of the files if it has changed. The function takes
/// the configuration key of each invalid file, and the number of those that have never loaded.
fn status_reporter() -> impl FnMut(&Mailboxes<Message>, Vec<String>, usize, Option<&ConfigMonitor>)
{
    let mut reported_unusable = 0;
    let mut reported_status = FileStatus::default();
    move |mailboxes, mut invalid, unloaded_files, config| {
        if config.is_some_and(|config| config.file().is_invalid()) {
            invalid.push("the configuration file".into());
        }
        let unusable = invalid.len() as u64;
        if replace(&mut reported_unusable, unusable) != unusable {
            mailboxes.send_to_worker(WorkerId(0), ToWorker::UnusableFiles(unusable));
        }
        let keys = config.map_or(&[][..], ConfigMonitor::changed_keys);
        let changed_keys = keys.iter().map(|key| (*key).to_owned()).collect();
        let invalid_keys = invalid.into_iter().collect();
        let status = FileStatus { unloaded_files, changed_keys, invalid_keys };
        if replace(&mut reported_status, status.clone()) != status {
            mailboxes.send_to_control_plane(ToControlPlane::FileStatus(status));
        }
    }
}

/// Returns a function that sends the digests of the login settings if they have changed.
fn login_digest_reporter(server: &Server) -> impl FnMut(&Mailboxes<Message>) + use<> {
    let digests = server.login_digests.clone();
    let mut reported = Vec::new();
    move |mailboxes: &Mailboxes<Message>| {
        let current = digests.current();
        if current != reported {
            for (key, digest) in &current {
                mailboxes.send_to_control_plane(ToControlPlane::ConfigDigest(
                    (*key).into(),
                    digest.clone(),
                ));
            }
            reported = current;
        }
    }
}

fn endpoints_digest(rules: &Rules, requires_tokens: bool) -> ToControlPlane {
    ToControlPlane::ConfigDigest(
        "proxy.endpoints-file".into(),
        rules_digest(rules, requires_tokens),
    )
}

fn cluster_keys_digest(keys: &Keyring) -> ToControlPlane {
    let keys: BTreeSet<_> = keys.iter().map(Key::bytes).collect();
    ToControlPlane::ConfigDigest("cluster.keys".into(), Some(digest(&serde_json::json!(keys))))
}

/// Reports the key with which the node encrypts, which is all that one step of a rotation changes.
fn first_cluster_key_digest(keys: &Keyring) -> ToControlPlane {
    let first = keys.first().map(Key::bytes);
    ToControlPlane::ConfigDigest(
        "cluster.keys-file".into(),
        Some(digest(&serde_json::json!(first))),
    )
}

/// Lists the certificate files for the status API.
pub(super) fn certificate_file_rows(ports: &[Arc<TlsPort>]) -> Vec<Row> {
    let mut rows = BTreeMap::new();
    for port in ports {
        for (path, CertificateSummary { names, validity, expiry }) in port.certificate_summaries() {
            let file = path.display().to_string();
            let row = Row {
                // A certificate for IP addresses has no DNS name.
                name: names.first().unwrap_or(&file).clone(),
                names,
                source: "file".into(),
                file: Some(file),
                not_before: Some(validity.0),
                not_after: Some(expiry.expires_at),
                ..Row::default()
            };
            rows.entry(row).or_insert_with(Vec::new).push(port.name().to_owned());
        }
    }
    let now = Clock::unix_time().as_unix();
    rows.into_iter().map(|(row, ports)| Row { ports, ..row }.with_state_at(now)).collect()
}

/// Reports the deadlines of one port's certificates to the metrics and the log.
#[derive(Default)]
struct ExpiryMonitor {
    reported: Option<Expiry>,
    /// The day of the last check, and the urgency of each certificate at that time.
    last_check: (u64, Vec<RenewalUrgency>),
}

impl ExpiryMonitor {
    fn check(&mut self, port: &TlsPort, mailboxes: &Mailboxes<Message>) {
        let certificates = port.certificate_summaries();
        let earliest = certificates.iter().map(|(_, file)| file.expiry);
        let earliest = earliest.chain(port.managed_expiry()).reduce(Expiry::earliest);
        if replace(&mut self.reported, earliest) != earliest {
            // The time 0 removes the port from the metrics.
            let expiry = earliest.unwrap_or(Expiry { expires_at: 0, renew_by: 0 });
            mailboxes.send_to_control_plane(ToControlPlane::CertificateRenewal(
                port.name(),
                expiry.renew_by,
            ));
            mailboxes.send_to_worker(
                WorkerId(0),
                ToWorker::CertificateExpiry(port.port(), expiry.expires_at),
            );
        }
        // A daily warning alone could miss the last hours of a short-lived certificate.
        let now = Clock::unix_now();
        let urgencies = certificates.iter().map(|(_, file)| file.expiry.urgency(now)).collect();
        if replace(&mut self.last_check, (now / DAY, urgencies)) == self.last_check {
            return;
        }
        for (file, CertificateSummary { expiry, .. }) in certificates {
            if expiry.urgency(now) != RenewalUrgency::Fresh {
                let days = expiry.expires_at.checked_sub(now).map(|left| left / DAY);
                log::tls::certificate_expiring(port.name(), &file, days);
            }
        }
    }
}

const PROXIES_KEY: &str = "proxy.trusted-proxies-file";
const DAY: u64 = 24 * 60 * 60;
