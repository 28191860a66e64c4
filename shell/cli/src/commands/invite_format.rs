//! The text of an invite (`spec/profiles.md`).
//!
//! An invite consists only of lowercase letters and digits, so that no shell, chat program or
//! Markdown renderer alters it.

use data_encoding::BASE64;
use pico_core::head::valid_target;
use pico_core::routing::PublicUrl;
use pico_io::config::Profile;
pub(super) use pico_io::config::private_ca::read_certificates;
use pico_io::parse::address::split_url;
use pico_io::parse::invite::{
    ADMIN_TOKEN_TAG, ADMIN_URL_TAG, DAMAGED_MESSAGE, Fields, PROXY_URL_TAG, PUBLIC_URL_TAG,
    ROOT_CA_TAG, TOKEN_TAG, URL_TAG, encode,
};
use pico_io::transport::tls::{SuppliedTls, x509};

/// Everything that a user needs to connect to a server.
#[derive(Clone, PartialEq, Default)]
pub(super) struct Invite {
    /// The URLs and tokens. Its `root_cas` is unused.
    pub(super) profile: Profile,
    /// The private CAs to trust, in DER.
    pub(super) root_cas: Vec<Vec<u8>>,
}

impl Invite {
    /// Returns the invite's text. Fails if the invite is invalid or too large.
    pub(super) fn encode(&self) -> Result<String, String> {
        self.check()?;
        let Profile { url, token, proxy_url, public_url, admin_url, admin_token, .. } =
            &self.profile;
        let texts = [
            (URL_TAG, Some(url)),
            (TOKEN_TAG, token.as_ref()),
            (PROXY_URL_TAG, proxy_url.as_ref()),
            (PUBLIC_URL_TAG, public_url.as_ref()),
            (ADMIN_URL_TAG, admin_url.as_ref()),
            (ADMIN_TOKEN_TAG, admin_token.as_ref()),
        ];
        let texts = texts.into_iter().filter_map(|(tag, text)| Some((tag, text?.as_bytes())));
        encode(texts.chain(self.root_cas.iter().map(|der| (ROOT_CA_TAG, &der[..]))))
            .ok_or_else(|| "the invite is too large; include fewer CAs or endpoints".into())
    }

    /// Finds an invite in `text`, which may be a whole message with line breaks in the invite.
    /// Errors never quote the text.
    pub(super) fn decode(text: &str) -> Result<Self, String> {
        let invite =
            Self::parse(Fields::find(text)?.ok_or(NO_INVITE_MESSAGE)?).ok_or(DAMAGED_MESSAGE)?;
        invite.check().map_err(|why| format!("the invite is invalid: {why}"))?;
        Ok(invite)
    }

    /// Returns the private CAs in PEM, if there are any.
    pub(super) fn root_cas_pem(&self) -> Option<String> {
        (!self.root_cas.is_empty()).then(|| to_pem(&self.root_cas))
    }

    /// Returns TLS settings that trust the private CAs.
    pub(super) fn supplied_tls(&self) -> SuppliedTls {
        let mut tls = SuppliedTls::default();
        tls.add_cas(self.root_cas.clone());
        tls
    }

    /// Checks that all URLs, tokens and certificates are well-formed, and so safe to print.
    pub(super) fn check(&self) -> Result<(), String> {
        let Profile { url, token, proxy_url, public_url, admin_url, admin_token, .. } =
            &self.profile;
        for url in [url].into_iter().chain(proxy_url).chain(admin_url) {
            check_url(url)?;
        }
        if public_url.as_ref().is_some_and(|url| PublicUrl::parse(url).is_none()) {
            return Err("expected a public URL like https://*.example.com".into());
        }
        if token.iter().chain(admin_token).any(|token| !valid_target(token.as_bytes())) {
            return Err("expected a token of visible ASCII characters, without spaces".into());
        }
        if self.root_cas.iter().any(|der| x509::public_key(der).is_none()) {
            return Err("expected an X.509 certificate as the CA".into());
        }
        Ok(())
    }

    fn parse(Fields(fields): Fields) -> Option<Self> {
        let mut invite = Self::default();
        for (tag, value) in fields {
            let profile = &mut invite.profile;
            let text = || String::from_utf8(value.clone()).ok();
            match tag {
                URL_TAG => profile.url = text()?,
                TOKEN_TAG => profile.token = Some(text()?),
                PROXY_URL_TAG => profile.proxy_url = Some(text()?),
                PUBLIC_URL_TAG => profile.public_url = Some(text()?),
                ADMIN_URL_TAG => profile.admin_url = Some(text()?),
                ADMIN_TOKEN_TAG => profile.admin_token = Some(text()?),
                ROOT_CA_TAG => invite.root_cas.push(value),
                // A later version may add optional fields.
                _ => {}
            }
        }
        Some(invite)
    }
}

/// Checks the URL of a server, and returns it without a trailing slash.
pub(super) fn check_url(url: &str) -> Result<String, String> {
    let has_scheme = url.starts_with("https://") || url.starts_with("http://");
    if !has_scheme || !valid_target(url.as_bytes()) || url.contains(['?', '#']) {
        return Err("expected a URL like https://example.com".into());
    }
    split_url(url, &["http"]).map(|_| url.trim_end_matches('/').into())
}

/// Formats certificates as a PEM file.
pub(super) fn to_pem(certificates: &[Vec<u8>]) -> String {
    let mut text = String::new();
    for der in certificates {
        text += "-----BEGIN CERTIFICATE-----\n";
        text.extend(der.chunks(48).map(|line| BASE64.encode(line) + "\n"));
        text += "-----END CERTIFICATE-----\n";
    }
    text
}

const NO_INVITE_MESSAGE: &str = "expected an invite, which starts with pico1; ask the server's \
    operator to run pico invite";

#[cfg(test)]
mod tests {
    use super::*;
    use pico_io::parse::invite::{NEWER_VERSION_MESSAGE, encode_with_checksum};
    use rcgen::generate_simple_self_signed;

    fn full() -> Invite {
        let some = |text: &str| Some(text.to_owned());
        let ca = generate_simple_self_signed(["ca.test".to_owned()]).unwrap();
        let profile = Profile {
            url: "https://example.com:8002".into(),
            token: some("a.b.c"),
            proxy_url: some("https://example.com"),
            public_url: some("https://*.example.com"),
            admin_url: some("http://127.0.0.1:8003"),
            admin_token: some("d.e.f"),
            root_cas: None,
        };
        Invite { profile, root_cas: vec![ca.cert.der().to_vec(); 2] }
    }

    #[test]
    fn an_invite_survives_wrapping_quoting_and_surrounding_text() {
        let invite = full();
        let line = invite.encode().unwrap();
        assert!(line.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit()));
        let wrap = |between: &str| {
            let lines = line.as_bytes().chunks(70).map(|chunk| str::from_utf8(chunk).unwrap());
            lines.collect::<Vec<_>>().join(between)
        };
        for text in [
            format!("{line}\r\n"),
            format!("Run `pico login {line}`. Have fun"),
            format!("\u{201c}{}\u{201d}", line.to_uppercase()),
            format!("{}\u{2026}\n{line}", &line[..40]),
            format!("pico2aea.test: {line} ({})", &line[..40]),
            wrap("\n> "),
            wrap("\u{200b}"),
        ] {
            assert!(Invite::decode(&text).unwrap() == invite, "{text}");
        }
    }

    #[test]
    fn truncated_or_corrupted_invite_is_rejected() {
        let line = Invite { root_cas: Vec::new(), ..full() }.encode().unwrap();
        for at in 0..line.len() {
            assert!(Invite::decode(&line[..at]).is_err(), "{at}");
            let other = if line[at..].starts_with('a') { "b" } else { "a" };
            assert!(Invite::decode(&[&line[..at], other, &line[at + 1..]].concat()).is_err());
        }
        assert_eq!(
            Invite::decode(&line.replacen('1', "2", 1)).err().unwrap(),
            NEWER_VERSION_MESSAGE
        );
    }

    #[test]
    fn unknown_fields_are_skipped_and_invalid_fields_are_errors() {
        let url = b"\x01\x00\x0ehttps://a.test";
        let decode = |more: &[u8]| Invite::decode(&encode_with_checksum([url, more].concat()));
        assert_eq!(decode(b"\x63\x00\x01\xff").unwrap().profile.url, "https://a.test");
        for wrong in [
            &b"\x02"[..],
            b"\x02\x00\x09short",
            b"\x02\x00\x03a\nb",
            b"\x03\x00\x0bhttps://\x1b[m",
            b"\x05\x00\x0bhttps://a@b",
            b"\x04\x00\x01x",
            b"\x07\x00\x01x",
        ] {
            assert!(decode(wrong).is_err(), "{wrong:?}");
        }
        assert!(Invite::decode(&encode_with_checksum(b"\x02\x00\x05a.b.c".into())).is_err());
    }
}
