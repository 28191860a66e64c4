//! A lenient parser for PEM files (RFC 7468). Error messages never quote the file, because it may
//! contain a private key.

use data_encoding::{BASE64, BASE64_NOPAD};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

/// The certificates, keys and CRLs of a PEM file, in file order.
#[derive(Default)]
pub(super) struct Pem {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) keys: Vec<PrivateKeyDer<'static>>,
    pub(super) crls: Vec<CertificateRevocationListDer<'static>>,
}

impl Pem {
    /// Parses a PEM file, or describes what is wrong with it.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, &'static str> {
        let mut pem = Self::default();
        let mut unsupported = None;
        for Section { label, text } in sections(lines(bytes)?)? {
            pem.add(label, &text)?;
            unsupported = unsupported.or_else(|| unsupported_format(label));
        }
        let is_empty = pem.certificates.is_empty() && pem.keys.is_empty() && pem.crls.is_empty();
        match unsupported {
            Some(why) if is_empty => Err(why),
            Some(_) | None => Ok(pem),
        }
    }

    /// Parses a file of CRLs, which may also be a single list in DER.
    pub(super) fn parse_crls(bytes: &[u8]) -> Result<Self, &'static str> {
        match bytes {
            [0x30, 0x80..=0x84, ..] => {
                Ok(Self { crls: vec![bytes.to_vec().into()], ..Self::default() })
            }
            // A DER list would be skipped like the text around PEM sections. Every list contains
            // this byte, as the tag of its object identifiers.
            _ if bytes.contains(&6) => {
                Err("the file mixes PEM and DER: convert each CRL with openssl crl -inform der")
            }
            _ => Self::parse(bytes),
        }
    }

    fn add(&mut self, label: &[u8], text: &[u8]) -> Result<(), &'static str> {
        // OpenSSL's legacy format (before PKCS #8) marks encryption with a `Proc-Type:` header.
        if label == b"ENCRYPTED PRIVATE KEY" || text.contains(&b':') {
            return Err(
                "the private key is encrypted: remove the passphrase with openssl pkey -in OLD \
                 -out NEW",
            );
        }
        if label == b"TRUSTED CERTIFICATE" {
            return Err(
                "the TRUSTED CERTIFICATE format is specific to OpenSSL: convert the file with \
                 openssl x509 -in OLD -out NEW",
            );
        }
        let der = || BASE64.decode(text).map_err(|_| INVALID_BASE64_MESSAGE);
        match label {
            b"CERTIFICATE" | b"X509 CERTIFICATE" => self.certificates.push(der()?.into()),
            b"PRIVATE KEY" => self.keys.push(PrivateKeyDer::Pkcs8(der()?.into())),
            b"RSA PRIVATE KEY" => self.keys.push(PrivateKeyDer::Pkcs1(der()?.into())),
            b"EC PRIVATE KEY" => self.keys.push(PrivateKeyDer::Sec1(der()?.into())),
            b"X509 CRL" | b"CRL" => self.crls.push(der()?.into()),
            // Ignore other sections, such as EC parameters and public keys, which are redundant.
            _ => {}
        }
        Ok(())
    }
}

/// Returns the certificates of a PEM file, of which there is at least one. The rest of the file
/// may be unusable, such as a CA's encrypted key.
pub fn parse_certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, &'static str> {
    let mut certificates = Vec::new();
    for Section { mut text, .. } in sections(certificate_lines(lines(bytes)?))? {
        text.retain(|byte| !byte.is_ascii_whitespace());
        let encoding = if text.ends_with(b"=") { &BASE64 } else { &BASE64_NOPAD };
        certificates.push(encoding.decode(&text).map_err(|_| INVALID_BASE64_MESSAGE)?.into());
    }
    if certificates.is_empty() {
        // The rest of the file may explain why.
        certificates = Pem::parse(bytes)?.certificates;
    }
    if certificates.is_empty() { Err("the file contains no certificate") } else { Ok(certificates) }
}

/// Drops all text outside the sections that contain certificates.
fn certificate_lines<'a>(lines: impl Iterator<Item = &'a [u8]>) -> Vec<&'a [u8]> {
    const FIRST: &[u8] = b"-----BEGIN CERTIFICATE-----";
    const LAST: &[u8] = b"-----END CERTIFICATE-----";
    let mut kept = Vec::new();
    let mut is_inside = false;
    for line in lines {
        if is_inside && line.starts_with(LAST) {
            kept.push(LAST);
            is_inside = false;
        } else if line == FIRST {
            // A certificate that was pasted into a template has this line twice.
            if kept.last() != Some(&FIRST) {
                kept.push(line);
            }
            is_inside = true;
        } else if is_inside {
            kept.push(line);
        }
    }
    kept
}

/// The text between a BEGIN line and its END line, without line breaks.
struct Section<'a> {
    label: &'a [u8],
    text: Vec<u8>,
}

/// Groups lines into sections, and skips the text between the sections.
fn sections<'a>(
    lines: impl IntoIterator<Item = &'a [u8]>,
) -> Result<Vec<Section<'a>>, &'static str> {
    let mut complete = Vec::new();
    let mut open = None;
    for line in lines {
        match (&mut open, parse_boundary(line)?) {
            (None, None) => {}
            (None, Some(Boundary::Begin(label))) => {
                open = Some(Section { label, text: Vec::new() });
            }
            (Some(section), None) => section.text.extend_from_slice(line),
            (Some(section), Some(Boundary::End(label))) if section.label == label => {
                complete.extend(open.take());
            }
            (None, Some(Boundary::End(_))) | (Some(_), Some(_)) => {
                return Err(UNPAIRED_BOUNDARY_MESSAGE);
            }
        }
    }
    if open.is_some() {
        return Err("the file is truncated: check that it was written completely");
    }
    Ok(complete)
}

/// Describes a section that is commonly mistaken for a certificate or a TLS key.
fn unsupported_format(label: &[u8]) -> Option<&'static str> {
    Some(match label {
        b"DSA PRIVATE KEY" => "DSA keys are not supported: use RSA, ECDSA or Ed25519",
        b"OPENSSH PRIVATE KEY" => "the file is an SSH key: use the certificate's private key",
        b"PKCS7" => {
            "the file is PKCS #7: convert it with openssl pkcs7 -print_certs -in OLD -out NEW"
        }
        b"CERTIFICATE REQUEST" | b"NEW CERTIFICATE REQUEST" => {
            "the file is a certificate signing request (CSR): use the certificate that the CA issued"
        }
        _ => return None,
    })
}

/// Checks that the file looks like PEM and returns its trimmed, non-empty lines.
fn lines(bytes: &[u8]) -> Result<impl Iterator<Item = &[u8]>, &'static str> {
    let text = match bytes {
        [] => return Err("the file is empty"),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => return Err("the file is UTF-16: save it as UTF-8"),
        [0xef, 0xbb, 0xbf, rest @ ..] => rest,
        // A PKCS #12 file begins with its version, 3.
        [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x80, 2, 1, 3, ..] => {
            return Err(
                "the file is PKCS #12: convert it with openssl pkcs12 -nodes -in OLD -out NEW",
            );
        }
        [0x30, 0x80..=0x84, ..] => {
            return Err(
                "the file is DER, not PEM: convert it with openssl x509 -inform der -in OLD -out \
                 NEW (for a key, use pkey instead of x509)",
            );
        }
        [..] => bytes,
    };
    if !text.windows(BEGIN.len()).any(|part| part == BEGIN) {
        return Err("the file is not PEM: no line starts with -----BEGIN");
    }
    let lines = text.split(|byte| matches!(byte, b'\n' | b'\r'));
    Ok(lines.map(<[u8]>::trim_ascii).filter(|line| !line.is_empty()))
}

enum Boundary<'a> {
    Begin(&'a [u8]),
    End(&'a [u8]),
}

/// Parses a BEGIN or END line. Returns `None` for any other line.
fn parse_boundary(line: &[u8]) -> Result<Option<Boundary<'_>>, &'static str> {
    let (rest, make): (_, fn(_) -> _) = if let Some(rest) = line.strip_prefix(BEGIN) {
        (rest, Boundary::Begin)
    } else if let Some(rest) = line.strip_prefix(END) {
        (rest, Boundary::End)
    } else if line.windows(DASHES.len()).any(|part| part == DASHES) {
        return Err(JOINED_LINES_MESSAGE);
    } else {
        return Ok(None);
    };
    let label = rest.strip_suffix(DASHES).ok_or(JOINED_LINES_MESSAGE)?;
    if label.contains(&b'-') { Err(JOINED_LINES_MESSAGE) } else { Ok(Some(make(label))) }
}

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
const DASHES: &[u8] = b"-----";
const UNPAIRED_BOUNDARY_MESSAGE: &str =
    "the BEGIN and END lines do not match: part of the file is missing";
const INVALID_BASE64_MESSAGE: &str = "the file is damaged: the text between BEGIN and END is not \
    valid base64; copy it again from its source";
const JOINED_LINES_MESSAGE: &str = "the file has lost its line breaks, which often happens in \
    environment variables and templates: put BEGIN and END on separate lines";

#[cfg(test)]
mod tests {
    use super::*;

    const CERT: &str = "-----BEGIN CERTIFICATE-----\nMAEC\nAwQF\n-----END CERTIFICATE-----\n";
    const KEY: &str = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----\n";

    fn read(text: &str) -> (usize, usize) {
        let pem = Pem::parse(text.as_bytes()).unwrap();
        (pem.certificates.len(), pem.keys.len())
    }

    #[test]
    fn pem_parser_accepts_common_formatting_variations() {
        let both = format!("{CERT}{KEY}");
        assert_eq!(read(&both), (1, 1));
        assert_eq!(read(&format!("\u{feff}{both}")), (1, 1), "a byte order mark");
        assert_eq!(read(&both.replace('\n', "\r\n")), (1, 1));
        assert_eq!(read(&both.replace('\n', "\r")), (1, 1));
        assert_eq!(read(&both.replace('\n', "\n    ")), (1, 1), "indented, as in YAML");
        assert_eq!(read(&format!("subject: /CN=x\n{CERT}\nissuer:\n{CERT}")), (2, 0));
        assert_eq!(read(both.trim_end()), (1, 1));
        let parameters = "-----BEGIN EC PARAMETERS-----\nBggq\n-----END EC PARAMETERS-----\n";
        assert_eq!(read(&format!("{parameters}{KEY}")), (0, 1));
    }

    #[test]
    fn certificates_are_found_whatever_surrounds_them() {
        let expected = Pem::parse(CERT.as_bytes()).unwrap().certificates;
        for text in [
            KEY.replace("PRIVATE", "ENCRYPTED PRIVATE") + CERT,
            CERT.replace("CERT", "TRUSTED CERT") + CERT,
            format!("# ----- Our CA -----\n{CERT}"),
            format!("-----BEGIN CERTIFICATE-----\n{CERT}-----END CERTIFICATE-----"),
            format!("{} # root", CERT.trim_end()),
            format!("\u{feff}{}", CERT.replace('\n', "\r\n  ")),
            CERT.replace("MAEC\n", "MAEC "),
        ] {
            assert_eq!(parse_certificates(text.as_bytes()).as_ref(), Ok(&expected), "{text}");
        }
        assert!(parse_certificates(CERT.replace("AwQF", "Aw").as_bytes()).is_ok(), "no padding");
        for (text, cause) in [
            (KEY, "no certificate"),
            (&CERT[..33], "truncated"),
            (&CERT.replace('\n', " "), "line breaks"),
            (&CERT.replace("CERTIFICATE", "PKCS7"), "PKCS #7"),
        ] {
            assert!(parse_certificates(text.as_bytes()).unwrap_err().contains(cause), "{text}");
        }
    }

    #[test]
    fn crls_are_pem_or_der_but_not_both() {
        let pem = CERT.replace("CERTIFICATE", "X509 CRL").into_bytes();
        let der = [0x30, 0x81, 6];
        let count = |bytes: &[u8]| Pem::parse_crls(bytes).map(|pem| pem.crls.len());
        assert_eq!((count(&pem.repeat(2)), count(&der)), (Ok(2), Ok(1)));
        assert!(count(&[&pem[..], &der].concat()).unwrap_err().contains("mixes"));
    }

    #[test]
    fn pem_errors_give_the_cause_without_file_contents() {
        let old = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nc2VjcmV0\n\
             -----END RSA PRIVATE KEY-----";
        let cases = [
            ("", "empty"),
            ("c2VjcmV0", "not PEM"),
            ("\u{1}c2VjcmV0", "not PEM"),
            (&KEY.replace('\n', " "), "line breaks"),
            (&KEY.replace('\n', ""), "line breaks"),
            (&KEY[..40], "truncated"),
            (&KEY.replace("END PRIVATE", "END PUBLIC"), "do not match"),
            (&format!("{}{CERT}", &KEY[..37]), "do not match"),
            (&KEY.replace("c2VjcmV0", "c2VjcmV"), "damaged"),
            (&KEY.replace("c2VjcmV0", "c2Vj?mV0"), "damaged"),
            (&KEY.replace("PRIVATE", "ENCRYPTED PRIVATE"), "encrypted"),
            (old, "encrypted"),
            (&KEY.replace("PRIVATE", "DSA PRIVATE"), "DSA"),
            (&CERT.replace("CERTIFICATE", "PKCS7"), "PKCS #7"),
            (&CERT.replace("CERT", "TRUSTED CERT"), "TRUSTED CERTIFICATE"),
        ];
        for (text, wanted) in cases {
            let why = Pem::parse(text.as_bytes()).err().unwrap_or("nothing");
            assert!(why.contains(wanted) && !why.contains("c2V"), "{text:?}: {why}");
        }
        assert!(Pem::parse(&[0xff, 0xfe, 0x2d, 0]).err().unwrap().contains("UTF-16"));
        assert!(Pem::parse(&[0x30, 0x82, 1, 0]).err().unwrap().contains("DER"));
    }
}
