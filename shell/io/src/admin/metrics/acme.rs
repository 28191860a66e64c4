//! The metrics of automatic certificates.

use super::{MetricWriter, to_u64};
use pico_core::internal::certificates::{AcmeReport, STATES};
use std::fmt::Result;

pub(super) fn write(page: &mut MetricWriter<'_>, report: &AcmeReport) -> Result {
    let help = "Names that need an automatic certificate, by the state of the certificate.";
    let count = |state| to_u64(report.rows.iter().filter(|row| row.state == state).count());
    page.gauges("pico_acme_certificates", help, "state", STATES.map(|one| (one, count(one))))?;
    let help = "Attempts of this node to obtain a certificate, by result.";
    let results = [("issued", report.issued_count), ("failed", report.failed_attempts)];
    page.counters("pico_acme_orders", help, None, "result", results)
}
