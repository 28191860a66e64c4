//! Reads PEM files (RFC 7468), and explains common mistakes. Error messages never quote the file,
//! because it may contain a private key.

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

/// The certificates, keys and CRLs of a PEM file, in file order.
#[derive(Default)]
pub(super) struct Pem {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) keys: Vec<PrivateKeyDer<'static>>,
    pub(super) crls: Vec<CertificateRevocationListDer<'static>>,
}

/// What is wrong with a PEM file, and how to correct that.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PemError {
    /// The rest of a sentence about the whole input, such as "is empty".
    Input(&'static str),
    /// A sentence about one section.
    Section(&'static str),
}

/// Where PEM text comes from, which decides how errors refer to it.
#[derive(Clone, Copy, strum::Display)]
pub(super) enum Source {
    #[strum(to_string = "file")]
    File,
    /// An argument of a function of the library.
    #[strum(to_string = "data")]
    Argument,
}

impl PemError {
    pub(super) fn describe(self, source: Source) -> String {
        match self {
            Self::Input(predicate) => format!("the {source} {predicate}"),
            Self::Section(sentence) => sentence.into(),
        }
    }
}

/// Describes the error of a file.
impl From<PemError> for String {
    fn from(error: PemError) -> Self {
        error.describe(Source::File)
    }
}

impl Source {
    /// Returns what precedes `cert` and `key` in the names of the settings.
    pub(super) const fn key_prefix(self) -> &'static str {
        match self {
            Self::File => "tls.",
            Self::Argument => "",
        }
    }
}

impl Pem {
    /// Parses a PEM file, or describes what is wrong with it.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, PemError> {
        let lines = lines(bytes)?;
        let mut pem = Self::default();
        let mut unsupported = None;
        // rustls silently skips a section whose BEGIN line is damaged, which could drop a CRL. So
        // pair the boundaries here, and decode one section at a time.
        let mut boundaries = lines.iter().enumerate().filter(|(_, line)| line.contains(DASHES));
        while let Some((first, begin)) = boundaries.next() {
            let label = parse_label(begin, "BEGIN ")?;
            let (last, end) = boundaries.next().ok_or(TRUNCATED)?;
            if parse_label(end, "END ")? != label {
                return Err(UNPAIRED_BOUNDARY);
            }
            pem.add(label, &lines[first..=last].join("\n"))?;
            unsupported = unsupported.or_else(|| unsupported_format(label));
        }
        let is_empty = pem.certificates.is_empty() && pem.keys.is_empty() && pem.crls.is_empty();
        match unsupported {
            Some(why) if is_empty => Err(why),
            Some(_) | None => Ok(pem),
        }
    }

    /// Parses a file of CRLs, which may also be a single list in DER.
    pub(super) fn parse_crls(bytes: &[u8]) -> Result<Self, PemError> {
        match bytes {
            [0x30, 0x80..=0x84, ..] => {
                Ok(Self { crls: vec![bytes.to_vec().into()], ..Self::default() })
            }
            // A DER list would be skipped like the text around PEM sections. Every list contains
            // this byte, as the tag of its object identifiers.
            _ if bytes.contains(&6) => Err(PemError::Input(
                "mixes PEM and DER: convert each CRL with openssl crl -inform der",
            )),
            _ => Self::parse(bytes),
        }
    }

    fn add(&mut self, label: &str, section: &str) -> Result<(), PemError> {
        // OpenSSL's legacy format (before PKCS #8) marks encryption with a `Proc-Type:` header.
        if label == "ENCRYPTED PRIVATE KEY" || section.contains(':') {
            return Err(PemError::Section(
                "the private key is encrypted: remove the passphrase with openssl pkey -in OLD \
                 -out NEW",
            ));
        }
        match label {
            "CERTIFICATE" => self.certificates.push(decode(section)?),
            "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY" => {
                self.keys.push(decode(section)?);
            }
            "X509 CRL" => self.crls.push(decode(section)?),
            // rustls does not know these two old labels.
            "X509 CERTIFICATE" => self.add("CERTIFICATE", &section.replace(" X509 ", " "))?,
            "CRL" => self.add("X509 CRL", &section.replace(" CRL-", " X509 CRL-"))?,
            "TRUSTED CERTIFICATE" => {
                return Err(PemError::Section(
                    "the TRUSTED CERTIFICATE format is specific to OpenSSL: convert it with \
                     openssl x509 -in OLD -out NEW",
                ));
            }
            // Ignore other sections, such as EC parameters and public keys, which are redundant.
            _ => {}
        }
        Ok(())
    }
}

/// Returns the certificates of a PEM file, of which there is at least one. The rest of the file
/// may be unusable, such as a CA's encrypted key.
pub fn parse_certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let mut certificates = Vec::new();
    for section in lines(bytes)?.chunk_by(|_, next| !next.starts_with(BEGIN)) {
        // A certificate that was pasted into a template has its first line twice.
        if section[0] == "-----BEGIN CERTIFICATE-----" && section.len() > 1 {
            certificates.push(decode(&section.join("\n"))?);
        }
    }
    if certificates.is_empty() {
        // The rest of the file may explain why.
        certificates = Pem::parse(bytes)?.certificates;
    }
    if certificates.is_empty() {
        Err(PemError::Input("contains no certificate"))
    } else {
        Ok(certificates)
    }
}

fn decode<T: PemObject>(section: &str) -> Result<T, PemError> {
    match T::from_pem_slice(section.as_bytes()) {
        Ok(object) => Ok(object),
        Err(pem::Error::MissingSectionEnd { .. }) => Err(TRUNCATED),
        Err(_) => Err(INVALID_BASE64),
    }
}

/// Describes a section that is commonly mistaken for a certificate or a TLS key.
fn unsupported_format(label: &str) -> Option<PemError> {
    Some(match label {
        "DSA PRIVATE KEY" => {
            PemError::Section("DSA keys are not supported: use RSA, ECDSA or Ed25519")
        }
        "OPENSSH PRIVATE KEY" => {
            PemError::Input("is an SSH key: use the certificate's private key")
        }
        "PKCS7" => PemError::Input(
            "is PKCS #7: convert it with openssl pkcs7 -print_certs -in OLD -out NEW",
        ),
        "CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST" => PemError::Input(
            "is a certificate signing request (CSR): use the certificate that the CA issued",
        ),
        _ => return None,
    })
}

/// Checks that the file looks like PEM and returns its trimmed, non-empty lines.
fn lines(bytes: &[u8]) -> Result<Vec<String>, PemError> {
    match bytes {
        [] => return Err(PemError::Input("is empty")),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            return Err(PemError::Input("is UTF-16: save it as UTF-8"));
        }
        // A PKCS #12 file begins with its version, 3.
        [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x80, 2, 1, 3, ..] => {
            return Err(PemError::Input(
                "is PKCS #12: convert it with openssl pkcs12 -nodes -in OLD -out NEW",
            ));
        }
        [0x30, 0x80..=0x84, ..] => {
            return Err(PemError::Input(
                "is DER, not PEM: convert it with openssl x509 -inform der -in OLD -out \
                 NEW (for a key, use pkey instead of x509)",
            ));
        }
        [..] => {}
    }
    if !bytes.windows(BEGIN.len()).any(|window| window == BEGIN.as_bytes()) {
        return Err(PemError::Input("is not PEM: no line starts with -----BEGIN"));
    }
    // A chain that was joined from several files can have a byte order mark before each part.
    let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "");
    let lines = text.split(['\n', '\r']).map(str::trim_ascii);
    Ok(lines.filter(|line| !line.is_empty()).map(str::to_owned).collect())
}

/// Returns the label of a line that must be a boundary with this keyword.
fn parse_label<'a>(line: &'a str, keyword: &str) -> Result<&'a str, PemError> {
    match line.strip_prefix(DASHES).and_then(|rest| rest.strip_suffix(DASHES)) {
        Some(inner) if !inner.contains('-') => inner.strip_prefix(keyword).ok_or(UNPAIRED_BOUNDARY),
        Some(_) | None => Err(JOINED_LINES),
    }
}

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
const TRUNCATED: PemError = PemError::Input("is truncated: check that it was written completely");
const UNPAIRED_BOUNDARY: PemError =
    PemError::Section("the BEGIN and END lines do not match: a part is missing");
const INVALID_BASE64: PemError = PemError::Input(
    "is damaged: the text between BEGIN and END is not \
    valid base64; copy it again from its source",
);
const JOINED_LINES: PemError = PemError::Input(
    "has lost its line breaks, which often happens in \
    environment variables and templates: put BEGIN and END on separate lines",
);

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
        assert_eq!(read(&format!("\u{feff}{both}").repeat(2)), (2, 2), "two joined files");
        assert_eq!(read(&both.replace('\n', "\r\n")), (1, 1));
        assert_eq!(read(&both.replace('\n', "\r")), (1, 1));
        assert_eq!(read(&both.replace('\n', "\n    ")), (1, 1), "indented, as in YAML");
        assert_eq!(read(&format!("subject: /CN=x\n{CERT}\nissuer:\n{CERT}")), (2, 0));
        assert_eq!(read(both.trim_end()), (1, 1));
        let parameters = "-----BEGIN EC PARAMETERS-----\nBggq\n-----END EC PARAMETERS-----\n";
        assert_eq!(read(&format!("{parameters}{KEY}")), (0, 1));
        assert_eq!(read(&CERT.replace("CERT", "X509 CERT")), (1, 0), "an old label");
        let damaged = "-----BEGIN PUBLIC KEY-----\n?\n-----END PUBLIC KEY-----\n";
        assert_eq!(read(&format!("{damaged}{KEY}")), (0, 1), "an unused section");
    }

    #[test]
    fn certificates_are_found_whatever_surrounds_them() {
        let expected = Pem::parse(CERT.as_bytes()).unwrap().certificates;
        for text in [
            KEY.replace("PRIVATE", "ENCRYPTED PRIVATE") + CERT,
            KEY.replace("c2V", "Proc-Type: 4,ENCRYPTED\nc2V") + CERT,
            format!("{}{CERT}", &KEY[..37]),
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
            let why = String::from(parse_certificates(text.as_bytes()).unwrap_err());
            assert!(why.contains(cause), "{text}");
        }
    }

    #[test]
    fn crls_are_pem_or_der_but_not_both() {
        let pem = CERT.replace("CERTIFICATE", "X509 CRL").into_bytes();
        let der = [0x30, 0x81, 6];
        let count =
            |bytes: &[u8]| Pem::parse_crls(bytes).map(|pem| pem.crls.len()).map_err(String::from);
        assert_eq!((count(&pem.repeat(2)), count(&der)), (Ok(2), Ok(1)));
        assert!(count(&[&pem[..], &der].concat()).unwrap_err().contains("mixes"));
        assert_eq!(count(CERT.replace("CERTIFICATE", "CRL").as_bytes()), Ok(1), "an old label");
        let joined = [pem.trim_ascii_end(), &pem[..]].concat();
        assert!(count(&joined).unwrap_err().contains("line breaks"), "no list is skipped");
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
            (&KEY.replace("c2VjcmV0", "c2Vjc"), "damaged"),
            (&KEY.replace("c2VjcmV0", "c2Vj?mV0"), "damaged"),
            (&KEY.replace("PRIVATE", "ENCRYPTED PRIVATE"), "encrypted"),
            (old, "encrypted"),
            (&KEY.replace("PRIVATE", "DSA PRIVATE"), "DSA"),
            (&CERT.replace("CERTIFICATE", "PKCS7"), "PKCS #7"),
            (&CERT.replace("CERT", "TRUSTED CERT"), "TRUSTED CERTIFICATE"),
        ];
        let describe = |bytes: &[u8]| String::from(Pem::parse(bytes).err().unwrap());
        for (text, wanted) in cases {
            let why = describe(text.as_bytes());
            assert!(why.contains(wanted) && !why.contains("c2V"), "{text:?}: {why}");
        }
        assert!(describe(&[0xff, 0xfe, 0x2d, 0]).contains("UTF-16"));
        assert!(describe(&[0x30, 0x82, 1, 0]).contains("DER"));
    }
}
