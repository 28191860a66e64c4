//! Generates endpoint names that the agent's token allows (`spec/profiles.md`).

use super::daemon;
use aws_lc_rs::digest::{SHA256, digest};
use pico_core::auth::EndpointPattern;
use pico_core::internal::agent::{AgentRun, credentials_digest, unix_socket_path};
use pico_core::internal::history;
use pico_core::routing::EndpointId;
use pico_io::auth::names::{allowed_patterns, full_name};
use pico_io::auth::token;
use pico_io::config::{Agent, Folder};
use pico_io::driver::process;
use pico_io::parse::address::{format_host_port, parse_service};
use pico_io::parse::file_name::expand_home;
use pico_io::sys::clock::Clock;
use std::net::IpAddr;
use std::{env, fs, io};

/// Generates an unguessable endpoint name. If the agent's token lists endpoints, returns the first
/// one, with any `*` replaced by a random name.
pub(super) fn random(token: Option<&str>) -> io::Result<String> {
    let words = random_words(3)?;
    let pattern = allowed_patterns(token).into_iter().next();
    Ok(pattern.map_or_else(|| words.clone(), |pattern| pattern.as_str().replace('*', &words)))
}

/// Generates a random name for the test of `pico doctor`, whose failure nodes do not report as a
/// problem. Returns `None` if the token allows only fixed names.
pub(super) fn temporary(token: Option<&str>) -> io::Result<Option<String>> {
    let words = format!("{}{}", history::Agent::DOCTOR_ENDPOINT_MARK, random_words(2)?);
    let patterns = allowed_patterns(token);
    let pattern = patterns.iter().find(|pattern| !pattern.is_single());
    let name = pattern.map(|pattern| pattern.as_str().replace('*', &words));
    Ok(name.or(patterns.is_empty().then_some(words)))
}

/// Generates a name that depends only on the user and on `key`, which identifies the service.
///
/// Webhooks store the resulting URL, so the result must be the same in every version.
pub(super) fn stable(token: Option<&str>, key: &str) -> String {
    let subject = token.and_then(token::unverified_subject);
    let account = ["USER", "USERNAME"].iter().find_map(|name| env::var(name).ok());
    let user = subject.clone().or(account).unwrap_or_default();
    // Unlike a subject, an account name such as `root` is not unique among a server's users.
    let identity =
        subject.unwrap_or_else(|| format!("{user}@{}", process::host_name().unwrap_or_default()));
    let hash = digest(&SHA256, format!("{identity}\n{key}").as_bytes());
    let letter = |byte: &u8| char::from(SUFFIX_LETTERS[usize::from(*byte) % SUFFIX_LETTERS.len()]);
    let suffix: String = hash.as_ref().iter().take(4).map(letter).collect();
    let patterns = allowed_patterns(token);
    match patterns.iter().find(|pattern| !pattern.is_single()).or(patterns.first()) {
        Some(pattern) if pattern.as_str() != "*" => pattern.as_str().replace('*', &suffix),
        Some(_) | None => {
            let user: String = user.chars().filter(char::is_ascii_alphanumeric).take(32).collect();
            format!("{}-{suffix}", if user.is_empty() { "pico" } else { &user }).to_lowercase()
        }
    }
}

/// Identifies this run of an agent, if its only listener requires credentials.
pub(super) fn describe_run(agent: &Agent) -> Option<AgentRun> {
    let rule = agent.options.listeners.first()?.rule.as_ref()?;
    // Nodes publish these digests, so they are short, and salted with a value that no node receives.
    let salt = fs::read_to_string("/etc/machine-id").unwrap_or_default();
    let digest = |text: &str| {
        let [a, b, c, d, ..] = short_hash(&format!("pico run\n{salt}\n{text}")).to_be_bytes();
        u32::from_be_bytes([a, b, c, d])
    };
    let credentials = digest(&credentials_digest(rule)?);
    let file = agent.users_file().and_then(|path| fs::canonicalize(path).ok());
    let source = file.map_or(credentials, |path| digest(&path.to_string_lossy()));
    let started = Clock::milliseconds_since_1970();
    Some(AgentRun { machine: process::host_id(), started, credentials, source })
}

/// Encodes a resolved name together with the token's user, for [`pinned`].
pub(super) fn pin(token: Option<&str>, name: &str) -> String {
    let subject = token.and_then(token::unverified_subject).unwrap_or_default();
    format!("{:016x}:{name}", short_hash(&subject))
}

/// Returns the name with which this process was installed as a service, unless the token is
/// another user's. The server's rules are bound to that name, so a new token must not change it.
pub(super) fn pinned(token: Option<&str>) -> Option<String> {
    let stored = env::var(daemon::ENDPOINT_VARIABLE).ok()?;
    stored.strip_prefix(&pin(token, "")).map(String::from)
}

fn short_hash(text: &str) -> u64 {
    let hash = digest(&SHA256, text.as_bytes());
    hash.as_ref().iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Identifies the service at `addr` for [`stable`]. All spellings of a local port or of a folder
/// are equal.
pub(super) fn service_key(protocol: &str, addr: &str) -> String {
    if Folder::is_path(addr)
        && let Ok(path) = expand_home(addr.as_ref()).canonicalize()
    {
        return format!("{protocol} {}", path.display());
    }
    let Ok((service, _)) = parse_service(addr) else { return format!("{protocol} {addr}") };
    if let Some(path) =
        unix_socket_path(&service.host).and_then(|path| std::path::absolute(path).ok())
    {
        return format!("{protocol} {}", path.display());
    }
    let host = service.host.to_ascii_lowercase();
    if host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) {
        return format!("{protocol} {}", service.port);
    }
    format!("{protocol} {}", format_host_port(&host, service.port))
}

/// Validates the value of `--name`, and returns its [full name](full_name).
pub(super) fn resolve_requested(token: Option<&str>, name: &str) -> Result<String, String> {
    let is_label = |label: &str| {
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let has_outer_hyphen = label.starts_with('-') || label.ends_with('-');
        (1..=LABEL_MAX).contains(&label.len()) && !has_outer_hyphen && label.bytes().all(is_valid)
    };
    let invalid = |name: &str| {
        format!("expected 1 to {LABEL_MAX} letters, digits, '_' or inner '-', not {name:?}")
    };
    let check = |name: &str| {
        let id = name.parse::<EndpointId>().ok().filter(|_| name.split('.').all(is_label));
        id.ok_or_else(|| invalid(name))
    };
    let given = check(name)?;
    let id = full_name(token, name).map_or(Ok(given), |full| check(&full))?;
    let patterns = allowed_patterns(token);
    // A wildcard certificate covers only one label, so a dot needs a token that asks for it.
    let has_dot = |pattern: &EndpointPattern| pattern.fits(&id) && pattern.as_str().contains('.');
    if name.contains('.') && !patterns.iter().any(has_dot) {
        let label = name.split('.').next().unwrap_or_default();
        return Err(format!(
            "expected a name without dots, such as {label}, to which the server adds its domain; \
             for a domain of your own, also run: pico domain add {name} ENDPOINT"
        ));
    }
    Ok(id.to_string())
}

/// Returns `count` pronounceable words (proquints) of 16 random bits each. See D. Wilkerson, "A
/// Proposal for Proquints".
fn random_words(count: usize) -> io::Result<String> {
    let random = process::random_bytes()?;
    let (pairs, _) = random.as_chunks();
    let words = pairs.iter().take(count).map(|bits| encode_proquint(u16::from_be_bytes(*bits)));
    Ok(words.collect::<Vec<_>>().join("-"))
}

/// Encodes 16 bits as a proquint: four bits per consonant and two per vowel.
fn encode_proquint(bits: u16) -> String {
    let letter = |letters: &str, shift: u16| {
        let place = usize::from(bits >> shift) % letters.len();
        char::from(letters.as_bytes()[place])
    };
    let consonants = "bdfghjklmnprstvz";
    let vowels = "aiou";
    [(consonants, 12), (vowels, 10), (consonants, 6), (vowels, 4), (consonants, 0)]
        .map(|(letters, shift)| letter(letters, shift))
        .iter()
        .collect()
}

/// Crockford's base32 alphabet, which omits letters that are easily confused.
const SUFFIX_LETTERS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
/// Maximum length of a label of a host name (RFC 1035, section 2.3.4).
const LABEL_MAX: usize = 63;

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::gossip::Key;
    use serde_json::json;

    #[test]
    fn generated_names_are_random_proquints() {
        // The proquint proposal encodes 127.0.0.1 as lusab-babad.
        assert_eq!([0x7f00, 0x0001].map(encode_proquint), ["lusab", "babad"]);
        assert_ne!(random(None).unwrap(), random(None).unwrap());
    }

    #[test]
    fn generated_name_matches_the_endpoints_of_the_token() {
        let generated = |endpoints: &[&str]| {
            let token = token::sign(&Key::new([1; 32]), &json!({ "endpoints": endpoints }));
            random(Some(&token.unwrap())).unwrap()
        };
        assert_eq!(generated(&["Shop", "other"]), "shop");
        let name = generated(&["team-*-dev"]);
        let plain = generated(&["*"]);
        assert_eq!(name.len(), plain.len() + "team--dev".len());
        assert!(name.starts_with("team-") && name.ends_with("-dev"), "{name}");
        for other in [generated(&[]), random(Some("secret")).unwrap()] {
            assert_eq!(other.len(), plain.len(), "{other}");
        }
    }

    fn token(key: u8, subject: &str, endpoints: &[&str]) -> String {
        let claims = json!({ "sub": subject, "endpoints": endpoints });
        token::sign(&Key::new([key; 32]), &claims).unwrap()
    }

    #[test]
    fn a_stable_name_depends_only_on_the_user_and_the_service() {
        let name = |token: &str, protocol, addr| stable(Some(token), &service_key(protocol, addr));
        let alice = token(1, "alice", &["alice", "alice-*"]);
        let renewed = token(2, "alice", &["*"]);
        for addr in ["3000", ":3000", "localhost:3000", "http://127.0.0.1:3000", "[::1]:3000"] {
            assert_eq!(name(&alice, "http", addr), "alice-0ff2");
            assert_eq!(name(&renewed, "http", addr), "alice-0ff2");
        }
        for (protocol, addr) in [("http", "3001"), ("tcp", "3000"), ("http", "web:3000")] {
            assert_ne!(name(&alice, protocol, addr), "alice-0ff2");
        }
        let [ann, bob] =
            ["ann", "bob"].map(|user| name(&token(1, user, &["team-*"]), "http", "80"));
        assert!(ann != bob && ann.starts_with("team-"), "{ann}");
        assert_eq!(name(&token(1, "ci", &["shop"]), "http", "80"), "shop");
        assert_eq!(stable(None, "http 80"), stable(Some("opaque"), "http 80"));
    }

    #[test]
    fn error_for_a_host_name_suggests_a_custom_domain() {
        let alice = token(1, "alice", &["alice-*"]);
        for presented in [None, Some(alice.as_str())] {
            let why = resolve_requested(presented, "git.example.com").unwrap_err();
            assert!(why.contains("pico domain add git.example.com"), "{why}");
        }
    }

    #[test]
    fn a_chosen_name_gets_the_prefix_that_the_token_requires() {
        let alice = token(1, "alice", &["alice-*", "alice", "docs"]);
        for (name, endpoint) in
            [("Shop", "alice-shop"), ("alice-x", "alice-x"), ("alice", "alice"), ("docs", "docs")]
        {
            assert_eq!(resolve_requested(Some(&alice), name).unwrap(), endpoint);
        }
        assert_eq!(resolve_requested(None, "shop").unwrap(), "shop");
        for wrong in ["", "a b", "a*", "a..b", "a.b", "~a", "x-", "-x", &"x".repeat(60)] {
            assert!(resolve_requested(Some(&alice), wrong).is_err(), "{wrong}");
        }
    }
}
