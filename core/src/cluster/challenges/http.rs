//! HTTP-01 challenges (RFC 8555, section 8.3).

use crate::access::endpoints::percent_decode_fully;
use crate::basics::prelude::*;
use crate::protocols::head::RequestHead;
use http::Method;

/// The names for which the node obtains certificates, and their pending HTTP challenges.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct HttpChallenges {
    exact_names: BTreeSet<String>,
    /// The domains of the wildcards, without `*.`.
    wildcards: BTreeSet<String>,
    /// The key authorizations, by host and token.
    key_authorizations: BTreeMap<(String, Vec<u8>), String>,
}

/// What the node does with a request for the challenge path of a managed name.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Verdict<'a> {
    /// Respond with this key authorization.
    Answer(&'a str),
    /// Respond with 404. An agent that answered could obtain a certificate for the name.
    Refuse,
}

impl HttpChallenges {
    /// Creates a set without pending challenges. `names` are lowercase names and wildcards.
    pub fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let mut set = Self::default();
        for name in names {
            match name.strip_prefix("*.") {
                Some(domain) => set.wildcards.insert(domain.into()),
                None => set.exact_names.insert(name.into()),
            };
        }
        set
    }

    /// Adds a pending challenge.
    pub fn add(&mut self, host: &str, token: &str, key_authorization: &str) {
        self.key_authorizations.insert((host.into(), token.into()), key_authorization.into());
    }

    /// Decides on a request, or returns `None` if it is an ordinary one. A name for which
    /// `is_exempt` holds is not managed merely because it lies below a wildcard.
    pub(crate) fn decide(
        &self,
        head: &RequestHead,
        is_exempt: impl Fn(&str) -> bool,
    ) -> Option<Verdict<'_>> {
        let absolute = head.absolute().ok().flatten();
        let target = absolute.as_ref().map_or(head.target(), |absolute| absolute.origin);
        let path = target.split(|byte| *byte == b'?').next().unwrap_or_default();
        if !is_challenge_path(path) {
            return None;
        }
        // Services differ in whether they use the target's host or the header, so both count.
        let hosts = absolute.iter().map(|absolute| absolute.authority);
        let hosts: Vec<String> = hosts.chain(head.fields.all("host")).map(normalize_host).collect();
        let reads = head.method == Method::GET || head.method == Method::HEAD;
        let key = hosts.first().cloned().zip(path.strip_prefix(PREFIX).map(Vec::from));
        if let Some(answer) =
            key.filter(|_| reads).and_then(|key| self.key_authorizations.get(&key))
        {
            return Some(Verdict::Answer(answer));
        }
        let is_managed = |host: &String| {
            self.exact_names.contains(host) || self.is_in_wildcard_domain(host) && !is_exempt(host)
        };
        hosts.iter().any(is_managed).then_some(Verdict::Refuse)
    }

    /// Returns whether `host` is the domain of a wildcard, or lies below it at any depth.
    fn is_in_wildcard_domain(&self, host: &str) -> bool {
        core::iter::successors(Some(host), |name| Some(name.split_once('.')?.1))
            .any(|domain| self.wildcards.contains(domain))
    }
}

/// Returns a host in lowercase, without escapes, its port and trailing dots.
fn normalize_host(host: &[u8]) -> String {
    let host = percent_decode_fully(host).to_ascii_lowercase();
    let name = host.split(|byte| *byte == b':').next().unwrap_or_default();
    String::from_utf8_lossy(name).trim_end_matches('.').into()
}

/// Returns whether any service could take `path` for the challenge directory or a path below it.
fn is_challenge_path(path: &[u8]) -> bool {
    let is_directory = |text: &[u8]| text.eq_ignore_ascii_case(DIRECTORY);
    if !path.contains(&b'%') && !path.windows(DIRECTORY.len()).any(is_directory) {
        return false;
    }
    let path = percent_decode_fully(path).to_ascii_lowercase();
    let mut resolved: Vec<&[u8]> = Vec::new();
    for segment in path.split(|byte| b"/\\".contains(byte)) {
        match segment.split(|byte| b";?#\0".contains(byte)).next().unwrap_or_default().trim_ascii()
        {
            b"" | b"." => {}
            b".." => _ = resolved.pop(),
            // Windows ignores trailing dots in file names.
            name => {
                let dots = name.iter().rev().take_while(|byte| **byte == b'.').count();
                resolved.extend(name.get(..name.len() - dots));
            }
        }
        if let [b".well-known", DIRECTORY] = resolved.as_slice() {
            return true;
        }
    }
    false
}

const PREFIX: &[u8] = b"/.well-known/acme-challenge/";
const DIRECTORY: &[u8] = b"acme-challenge";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocols::head::Fields;

    const PATH: &str = "/.well-known/acme-challenge/token";

    fn decide(method: Method, host: &str, target: &str) -> Option<Result<String, ()>> {
        let mut challenges = HttpChallenges::new(["shop.test", "*.pico.test"]);
        challenges.add("shop.test", "token", "token.thumbprint");
        let mut fields = Fields::new();
        fields.push(b"Host", host.as_bytes());
        let head = RequestHead::new(method, target.as_bytes(), fields);
        Some(match challenges.decide(&head, |host| host == "passthrough.pico.test")? {
            Verdict::Answer(text) => Ok(text.into()),
            Verdict::Refuse => Err(()),
        })
    }

    #[test]
    fn acme_challenge_is_answered_only_for_its_host() {
        for host in ["shop.test", "Shop.Test.:80"] {
            assert_eq!(decide(Method::GET, host, PATH), Some(Ok("token.thumbprint".into())));
        }
        assert_eq!(decide(Method::POST, "shop.test", PATH), Some(Err(())));
        assert_eq!(decide(Method::GET, "a.pico.test", PATH), Some(Err(())));
    }

    #[test]
    fn acme_challenge_paths_of_managed_hosts_never_reach_an_agent() {
        for path in [
            "/.well-known/acme-challenge",
            "/.well-known/acme-challenge/other?a",
            "/.WELL-KNOWN/Acme-Challenge/a",
            "/%2ewell-known/%61cme-challenge%2fa",
            "/%252ewell-known/acme%252dchallenge/a",
            "//.well-known//acme-challenge/a",
            "/./a/../.well-known/b/%2e%2e/acme-challenge/a",
            "/../.well-known;a=b/acme-challenge;/a",
            "/.well-known.\\acme-challenge%20\\a",
            "/.well-known/acme-challenge/../../a",
            "http://other.test/.well-known/acme-challenge/a",
        ] {
            assert_eq!(decide(Method::GET, "shop.test", path), Some(Err(())), "{path}");
        }
        for host in ["pico.test", "a.b.PICO.test..:443", "a%2epico.test"] {
            assert_eq!(decide(Method::GET, host, PATH), Some(Err(())), "{host}");
        }
        let absolute = "https://shop.test/.well-known/acme-challenge/a";
        assert_eq!(decide(Method::GET, "other.test", absolute), Some(Err(())));
    }

    #[test]
    fn unmanaged_hosts_and_non_challenge_paths_are_proxied() {
        for host in ["other.test", "a.shop.test", "apico.test", "passthrough.pico.test"] {
            assert_eq!(decide(Method::GET, host, PATH), None, "{host}");
        }
        for path in [
            "/.well-known/security.txt",
            "/.well-known/acme-challenges",
            "/repository/.well-known/acme-challenge/a",
            "/?/.well-known/acme-challenge/a",
        ] {
            assert_eq!(decide(Method::GET, "shop.test", path), None, "{path}");
        }
    }
}
