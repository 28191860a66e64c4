//! When certificates expire, and when their renewal is overdue.

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::time::Duration;
use webpki::{EndEntityCert, KeyUsage};

/// The deadlines of one or more certificates, in Unix seconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expiry {
    /// The earliest expiry time.
    pub(crate) expires_at: u64,
    /// The earliest time at which a renewal is overdue.
    pub(crate) renew_by: u64,
}

/// How urgently a certificate needs to be renewed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RenewalUrgency {
    /// The certificate needs no attention.
    Fresh,
    /// The certificate should already have been renewed.
    Overdue,
    /// The certificate has expired.
    Expired,
}

impl Expiry {
    /// Returns the deadlines of a chain, or `None` if none of its certificates can be parsed.
    pub(super) fn from_chain(chain: &[CertificateDer<'static>]) -> Option<Self> {
        chain.iter().filter_map(validity).map(Self::new).reduce(Self::earliest)
    }

    /// ACME clients and cert-manager renew a certificate when a third of its lifetime remains, or
    /// earlier. The renewal is therefore overdue when a quarter remains.
    fn new((not_before, expires_at): (u64, u64)) -> Self {
        Self {
            expires_at,
            renew_by: expires_at
                - (expires_at.saturating_sub(not_before) / 4).min(WARNING_PERIOD_MAX),
        }
    }

    /// Adapts the deadlines to an automatic certificate with this validity. Its renewal can be
    /// planned for when a sixth of the lifetime remains, so it is overdue only at an eighth.
    pub(super) fn for_automatic_renewal(self, (start, end): (u64, u64)) -> Self {
        let notice = (end.saturating_sub(start) / 8).min(WARNING_PERIOD_MAX);
        Self { renew_by: self.expires_at.saturating_sub(notice), ..self }
    }

    /// Combines the deadlines of two sets of certificates.
    pub(crate) fn earliest(self, other: Self) -> Self {
        Self {
            expires_at: self.expires_at.min(other.expires_at),
            renew_by: self.renew_by.min(other.renew_by),
        }
    }

    pub(crate) const fn urgency(self, now: u64) -> RenewalUrgency {
        if now > self.expires_at {
            RenewalUrgency::Expired
        } else if now >= self.renew_by {
            RenewalUrgency::Overdue
        } else {
            RenewalUrgency::Fresh
        }
    }
}

/// Returns the start and the end of a certificate's validity in Unix seconds, or `None` if webpki
/// rejects the certificate or its dates.
pub fn validity(certificate: &CertificateDer<'_>) -> Option<(u64, u64)> {
    // webpki exposes the dates only in errors, so check at the earliest and the latest time.
    let check = |at| check_dates(certificate, UnixTime::since_unix_epoch(at));
    let Err(CertificateError::ExpiredContext { not_after, .. }) = check(Duration::MAX) else {
        return None;
    };
    let start = match check(Duration::ZERO) {
        Err(CertificateError::NotValidYetContext { not_before, .. }) => not_before.as_secs(),
        Ok(()) | Err(_) => 0,
    };
    Some((start, not_after.as_secs()))
}

/// Checks that `now` is within the certificate's validity period.
///
/// This runs webpki's verification without any CAs and inspects the error. webpki checks the dates
/// before the issuer, so any error other than "expired" or "not valid yet" means that the dates are
/// valid.
pub(super) fn check_dates(
    certificate: &CertificateDer<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let parsed = EndEntityCert::try_from(certificate).map_err(|_| CertificateError::BadEncoding)?;
    match parsed.verify_for_usage(&[], &[], &[], now, KeyUsage::server_auth(), None, None) {
        Err(webpki::Error::CertExpired { time, not_after }) => {
            Err(CertificateError::ExpiredContext { time, not_after })
        }
        Err(webpki::Error::CertNotValidYet { time, not_before }) => {
            Err(CertificateError::NotValidYetContext { time, not_before })
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The longest time before its expiry at which a certificate's renewal is overdue, in seconds.
const WARNING_PERIOD_MAX: u64 = 14 * 24 * 60 * 60;

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    const HOUR: u64 = 60 * 60;
    const DAY: u64 = 24 * HOUR;
    /// 2030-01-01T00:00:00Z.
    const END: u64 = 1_893_456_000;

    /// Returns a certificate with the given lifetime that expires `early` seconds before `END`.
    fn certificate(lifetime: u64, early: u64) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(2030, 1, 1) - Duration::from_secs(early);
        params.not_before = params.not_after - Duration::from_secs(lifetime);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn renewal_is_overdue_in_the_last_quarter_of_the_lifetime_or_the_last_two_weeks() {
        for (lifetime, notice) in [
            (HOUR, HOUR / 4),
            (160 * HOUR, 40 * HOUR),
            (90 * DAY, 14 * DAY),
            (365 * DAY, 14 * DAY),
            (END, 14 * DAY),
        ] {
            let expiry = Expiry::from_chain(&[certificate(lifetime, 0)]).unwrap();
            let urgency = [END - notice - 1, END - notice, END, END + 1].map(|t| expiry.urgency(t));
            let expected = [
                RenewalUrgency::Fresh,
                RenewalUrgency::Overdue,
                RenewalUrgency::Overdue,
                RenewalUrgency::Expired,
            ];
            assert_eq!(urgency, expected, "with a lifetime of {lifetime} s");
        }
    }

    #[test]
    fn the_latest_planned_renewal_of_an_automatic_certificate_is_not_overdue() {
        for lifetime in [160 * HOUR, 45 * DAY, 90 * DAY] {
            let expiry = Expiry::from_chain(&[certificate(lifetime, 0)]).unwrap();
            let expiry = expiry.for_automatic_renewal((END - lifetime, END));
            let urgency = [6, 8].map(|part| expiry.urgency(END - lifetime / part));
            assert_eq!(urgency, [RenewalUrgency::Fresh, RenewalUrgency::Overdue]);
        }
    }

    #[test]
    fn an_old_intermediate_is_overdue_even_if_a_fresh_certificate_expires_first() {
        let chain = [certificate(4 * DAY, DAY), certificate(1_000 * DAY, 0)];
        assert_eq!(
            Expiry::from_chain(&chain),
            Some(Expiry { expires_at: END - DAY, renew_by: END - 14 * DAY })
        );
    }
}
