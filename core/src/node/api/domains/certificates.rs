//! Whether the cluster can serve HTTPS for a custom domain.

use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::node::model::certificates::{AcmeReport, Row};

/// The automatic certificates, as the node's ACME client last reported them.
#[derive(Debug)]
pub(in crate::node) struct Certificates {
    /// `None` if the node has no ACME client.
    report: Option<Arc<AcmeReport>>,
    /// The names that have just received a certificate, and when all nodes should have it.
    propagating_until: BTreeMap<String, Instant>,
}

/// The state of the certificate for one name.
pub(super) enum CertificateStatus<'a> {
    Valid,
    Pending,
    /// The node orders no certificates, and none of the proxy port's files covers the name.
    NotInFiles,
    /// The CA issues no certificate for such a name.
    Ineligible,
    /// The last order has failed, or the certificate has expired.
    Failed(&'a Row),
}

impl Certificates {
    pub(super) fn new(has_client: bool) -> Self {
        Self { report: has_client.then(Arc::default), propagating_until: BTreeMap::new() }
    }

    /// Iterates over the names for which `report` has a new failure.
    pub(super) fn new_failures<'a>(&self, report: &'a AcmeReport) -> impl Iterator<Item = &'a str> {
        let before = |row: &Row| {
            self.report
                .as_ref()
                .and_then(|report| find(report, &row.name))
                .map_or(0, |previous| previous.failures)
        };
        report
            .rows
            .iter()
            .filter(move |row| row.failures > before(row))
            .map(|row| row.name.as_str())
    }

    /// Applies a new report. `is_shared` means that other nodes may still lack its certificates.
    pub(super) fn update(&mut self, now: Instant, report: &Arc<AcmeReport>, is_shared: bool) {
        self.propagating_until.retain(|_, until| *until > now);
        let old = self.report.replace(Arc::clone(report));
        let Some(old) = old.filter(|_| is_shared) else { return };
        let is_issued = |row: &&Row| row.not_after.is_some();
        for row in report.rows.iter().filter(is_issued) {
            if !find(&old, &row.name).as_ref().is_some_and(is_issued) {
                self.propagating_until.insert(row.name.clone(), now + PROPAGATION_TIME);
            }
        }
    }

    pub(super) const fn has_acme_client(&self) -> bool {
        self.report.is_some()
    }

    /// Returns the state for `host` at a monotonic and a Unix time. Without an ACME client and
    /// without certificate files, another proxy terminates TLS, so the certificate counts as valid.
    pub(super) fn status<'a>(
        &'a self,
        host: &str,
        files: &'a [Row],
        (now, unix): (Instant, u64),
    ) -> CertificateStatus<'a> {
        let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
        let names = || [host].into_iter().chain(wildcard.as_deref());
        let files = files.iter().filter(|file| file.ports.iter().any(|port| port == "proxy"));
        let has_files = files.clone().next().is_some();
        let mut files =
            files.filter(|file| names().any(|name| file.names.iter().any(|own| own == name)));
        let Some(report) = &self.report else {
            let is_missing = has_files && files.next().is_none();
            return if is_missing {
                CertificateStatus::NotInFiles
            } else {
                CertificateStatus::Valid
            };
        };
        let rows = names().filter_map(|name| find(report, name)).chain(files);
        let is_spreading =
            |row: &Row| self.propagating_until.get(&row.name).is_some_and(|at| *at > now);
        match rows.max_by_key(|row| row.not_after) {
            Some(row) if is_spreading(row) => CertificateStatus::Pending,
            Some(row) if row.not_after.is_some_and(|end| end >= unix) => CertificateStatus::Valid,
            Some(row) if row.failures > 0 || row.not_after.is_some() => {
                CertificateStatus::Failed(row)
            }
            None if report.skipped_domains.contains(host) => CertificateStatus::Ineligible,
            Some(_) | None => CertificateStatus::Pending,
        }
    }
}

fn find<'a>(report: &'a AcmeReport, name: &str) -> Option<&'a Row> {
    report.rows.get(report.rows.binary_search_by(|row| row.name.as_str().cmp(name)).ok()?)
}

/// The time in which a record reaches all nodes.
const PROPAGATION_TIME: Duration = Duration::from_secs(2);
