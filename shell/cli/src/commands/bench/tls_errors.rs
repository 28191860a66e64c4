//! The keys under which `pico bench` counts TLS errors.
//!
//! The keys appear in the `errors` object of the JSON output, so they must not change when an error
//! message is reworded.

use pico_core::log_event::TlsError;

/// Returns the key for `error`.
pub(super) const fn key(error: TlsError) -> &'static str {
    match error {
        TlsError::Clear => "it speaks plain HTTP, without TLS",
        TlsError::Expired => "its certificate has expired, or is not valid yet",
        TlsError::UnknownIssuer => "its certificate is of an unknown issuer",
        TlsError::WrongName => "its certificate is for another name",
        TlsError::Revoked => "its certificate was revoked",
        TlsError::BadCertificate => "its certificate cannot be used",
        TlsError::NoCertificate => "it has shown no certificate",
        TlsError::Incompatible => {
            "it has no TLS version, cipher or protocol in common with this end"
        }
        TlsError::Broken => "what it sent is no TLS, or was changed on its way",
        TlsError::Refused(40) => "it refused: no common ground (handshake_failure)",
        TlsError::Refused(42 | 43 | 46) => "it refused: it cannot use the certificate shown to it",
        TlsError::Refused(44) => "it refused: the certificate shown to it was revoked",
        TlsError::Refused(45) => "it refused: the certificate shown to it has expired",
        TlsError::Refused(48) => {
            "it refused: it does not know who issued the certificate shown to it (unknown_ca)"
        }
        TlsError::Refused(70) => "it refused: it wants another TLS version",
        TlsError::Refused(116) => "it refused: it wants a certificate",
        TlsError::Refused(120) => "it refused: it wants another protocol (ALPN)",
        TlsError::Refused(_) => "it refused: it sent an alert",
    }
}

/// Returns the terminal label for an error key: the message if it is a TLS error, or else the key.
pub(super) fn error_label(error_key: &str) -> String {
    let local = [
        TlsError::Clear,
        TlsError::Expired,
        TlsError::UnknownIssuer,
        TlsError::WrongName,
        TlsError::Revoked,
        TlsError::BadCertificate,
        TlsError::NoCertificate,
        TlsError::Incompatible,
        TlsError::Broken,
    ];
    let mut all = local.into_iter().chain((0..=u8::MAX).map(TlsError::Refused));
    all.find(|error| key(*error) == error_key)
        .map_or_else(|| error_key.to_owned(), |error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_errors_are_labeled_with_their_message_and_other_codes_are_unchanged() {
        for error in [TlsError::UnknownIssuer, TlsError::Refused(116)] {
            assert_eq!(error_label(key(error)), error.to_string());
        }
        assert_eq!(error_label("no_upstream"), "no_upstream");
    }
}
