//! Recognizes a secret that was given in place of a file name, so that no message repeats it.
//!
//! Only a value in the format of a secret is refused. The wider guess, [`looks_secret`], also
//! matches some ordinary names, so it may only hide the name in an error that occurs anyway.

use super::invite::contains_invite;
use super::secret::JWT_PREFIX;
use super::text::invisible_char_name;
use crate::sys::draft;
use pico_core::gossip::Key;
use std::path::{Path, PathBuf};

/// Checks the path of a file that must exist. If the file is missing and the path may be a secret,
/// returns an error without the path, before an attempt to open the file reports it.
pub fn check(path: &Path) -> Result<(), String> {
    resolve(Path::new(""), path).map(drop)
}

/// Checks a path that need not exist, such as that of a file to create. The error omits the path.
pub fn check_new(path: &Path) -> Result<(), String> {
    let full = expand_home(path);
    if !full.exists() && has_secret_format(&path.to_string_lossy()) {
        return Err("expected a file name, but the value has the format of a key, token or \
                    password (not shown); if it is a file name, put ./ before it"
            .into());
    }
    reject_invisible_chars(&full)
}

/// Replaces a leading `~` with the home directory, which no shell does in a file or after `=`. A
/// path that exists literally is kept, because releases have created such paths.
pub fn expand_home(path: &Path) -> PathBuf {
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) if !path.exists() => home.join(rest),
        _ => path.into(),
    }
}

/// Applies [`expand_home`] to a text.
pub(crate) fn expand_home_str(path: &str) -> String {
    expand_home(path.as_ref()).to_string_lossy().into()
}

/// Resolves `path` relative to `folder`, and [checks](check) it.
pub fn resolve(folder: &Path, path: &Path) -> Result<PathBuf, String> {
    let full = folder.join(expand_home(path));
    if full.exists() || draft::contents(&full).is_some() {
        return Ok(full);
    }
    if looks_secret(&path.to_string_lossy()) {
        return Err(
            "expected a file name, but no such file was found, and the value looks like a \
                    key, token or password (not shown)"
                .into(),
        );
    }
    reject_invisible_chars(&full)?;
    Ok(full)
}

/// Guesses whether `text` is a key, a token, `name:password` or the contents of a file.
pub fn looks_secret(text: &str) -> bool {
    if has_secret_format(text) {
        return true;
    }
    let text = unquote(text);
    if has_file_name_syntax(text) || starts_with_existing_dir(text) {
        return false;
    }
    let mut words = text.split([' ', ',']);
    text.contains("-----")
        || split_credentials(text).is_some()
        || words.any(|word| word.starts_with(JWT_PREFIX) || looks_random(word))
}

/// Returns whether Windows opens a device instead of a file with this name, such as `nul.json`.
pub fn is_windows_device(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or_default().trim_end().to_ascii_lowercase();
    let is_port = |kind| {
        stem.strip_prefix(kind).is_some_and(|number| matches!(number.as_bytes(), [b'0'..=b'9']))
    };
    ["con", "prn", "aux", "nul"].contains(&stem.as_str()) || is_port("com") || is_port("lpt")
}

/// Rejects an invisible character in the part of `path` that does not exist.
fn reject_invisible_chars(path: &Path) -> Result<(), String> {
    for missing in path.ancestors().take_while(|ancestor| !ancestor.exists()) {
        let name = missing.file_name().unwrap_or_default().to_string_lossy();
        if let Some(character) = name.chars().find_map(invisible_char_name) {
            return Err(format!("the file name contains {character}; remove it"));
        }
    }
    Ok(())
}

/// Returns whether `text` has a format that secrets have, and ordinary paths do not.
fn has_secret_format(text: &str) -> bool {
    let text = unquote(text);
    let is_contents = text.contains('\n') || text.contains("-----BEGIN") || text.starts_with("{\"");
    if is_contents || contains_invite(text) {
        return true;
    }
    if has_file_name_syntax(text) {
        return false;
    }
    let mut words = text.split([' ', ',']);
    looks_like_credentials(text)
        || looks_like_api_token(text)
        || words.any(|word| Key::parse(word).is_ok() || is_jwt(word) || is_padded_base64(word))
}

fn unquote(text: &str) -> &str {
    text.trim().trim_matches(['"', '\''])
}

fn has_file_name_syntax(text: &str) -> bool {
    text.starts_with('.')
        || text.starts_with("~/")
        || EXTENSIONS.iter().any(|extension| text.ends_with(extension))
}

/// Returns whether `text` starts with an existing directory. The root does not count, because
/// base64 can start with a slash.
fn starts_with_existing_dir(text: &str) -> bool {
    Path::new(text).ancestors().any(|ancestor| ancestor.file_name().is_some() && ancestor.is_dir())
}

/// Splits `name:password`.
fn split_credentials(text: &str) -> Option<(&str, &str)> {
    let (name, password) = text.split_once(':')?;
    let is_drive = name.len() == 1 && (cfg!(windows) || password.starts_with(['/', '\\']));
    let is_url = password.starts_with("//") && !password.contains('@');
    if name.is_empty() || name.contains(['/', '\\']) || is_drive || is_url {
        return None;
    }
    Some((name, password))
}

/// Returns whether `text` is `name:password`, and not a name with a time, a date or a port.
fn looks_like_credentials(text: &str) -> bool {
    let Some((name, rest)) = split_credentials(text) else { return false };
    let is_digit = |c: char| c.is_ascii_digit();
    let is_time =
        name.ends_with(is_digit) && rest.chars().take_while(|c| is_digit(*c)).count() == 2;
    let is_number =
        rest.split(['/', '.', '-']).next().is_some_and(|number| number.parse::<u32>().is_ok());
    !is_time && !is_number && !starts_with_existing_dir(text)
}

fn is_jwt(word: &str) -> bool {
    word.starts_with(JWT_PREFIX) && word.matches('.').count() >= 2
}

fn is_padded_base64(word: &str) -> bool {
    word.len() >= 16 && word.ends_with('=') && word.bytes().all(is_base64)
}

fn is_base64(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"+/=-_".contains(&byte)
}

/// Returns whether `text` is a single long name of random characters in both letter cases, like the
/// API tokens of other services. A hash or a UUID has only one letter case.
fn looks_like_api_token(text: &str) -> bool {
    let is_random = |run: &str| run.len() >= 28 && is_mixed_case(run) && lacks_words(run);
    !text.contains('/') && text.bytes().all(is_base64) && text.split(['-', '_']).any(is_random)
}

fn is_mixed_case(text: &str) -> bool {
    text.contains(char::is_uppercase) && text.contains(char::is_lowercase)
}

/// Returns whether `text` alternates between digits and letter cases too often to consist of words.
/// In random base64, a new word would start at about 42% of the characters.
fn lacks_words(text: &str) -> bool {
    let starts_word = |pair: &&[u8]| {
        matches!(
            pair,
            [b'a'..=b'z' | b'0'..=b'9', b'A'..=b'Z']
                | [b'a'..=b'z' | b'A'..=b'Z', b'0'..=b'9']
                | [b'0'..=b'9', b'a'..=b'z']
        )
    };
    text.as_bytes().windows(2).filter(starts_word).count() > text.len() / 3
}

/// Returns whether `word` looks like random bytes in hexadecimal or base64.
fn looks_random(word: &str) -> bool {
    let count = |test: fn(&u8) -> bool| word.bytes().filter(test).count();
    if !word.bytes().all(is_base64) || count(u8::is_ascii_digit) == 0 {
        return false;
    }
    // A path can consist of the same characters, but has short words in mostly one letter case.
    let has_long_run = !word.contains('/') && word.split(['-', '_']).any(|run| run.len() >= 20);
    let rarer_case = count(u8::is_ascii_uppercase).min(count(u8::is_ascii_lowercase));
    has_long_run || word.len() >= 32 && rarer_case >= word.len() / 6
}

/// The extensions that identify a file name, even if it contains a time or a hash.
const EXTENSIONS: [&str; 9] =
    [".crt", ".json", ".jsonl", ".key", ".log", ".pem", ".txt", ".yaml", ".yml"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_paths_can_be_created() {
        for name in [
            "/missing/SSD1/AppData/NAS/Pico/state",
            "volume1/DATA/HomeLab-VPS/Pico/state",
            "/missing/My Backup20270102030405Disk 2/state",
            "PicoBackupOfHomeLabNAS20270102Final",
            "backup-2027-01-02T03:04:05+00:00",
            "example.com:8443/state",
            "prod:20270102",
            "Pico-da39a3ee5e6b4b0d3255bfef95601890afd80709",
            "3F2504E0-4F89-11D3-9A0C-0305E82C3301",
            "old-----state",
            "eyJafjallajokull",
        ] {
            assert_eq!(check_new(Path::new(name)), Ok(()), "{name}");
        }
    }

    #[test]
    fn secrets_passed_as_file_names_are_detected() {
        for secret in [
            "eyJhbGciOiJIUzI1NiJ9.e30.c2ln",
            "Bearer eyJhbGciOiJIUzI1NiJ9.e30.c2ln",
            "-----BEGIN PRIVATE KEY----- c2VjcmV0 -----END PRIVATE KEY-----",
            "/2VjcmV0c2Vj/mV0c2VjcmV0c2VjcmV0c2VjcmV0c2U=",
            "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49/wEHBG0wawIBAQQg",
            "ghp_16C7e42F292c6912E7710c838347Ae",
            &"0f".repeat(32),
            "ann:open/sesame",
            "ann:$2y$05$x.y",
            "# the team\nann:x",
            r#"{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}"#,
        ] {
            assert!(check(Path::new(secret)).unwrap_err().contains("not shown"), "{secret}");
        }
        for name in [
            "tokens.keys",
            "users",
            "/run/secrets/Pico1/upstream-token-keys-2026",
            "/var/lib/pico/0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f",
            "pico-node-0-state-directory-2026",
            "access-2026-01-02T03:04:05.log",
            "./ann:sesame",
            r"C:\pico\users",
            "https://example.com/keys",
        ] {
            assert_eq!(check(Path::new(name)), Ok(()), "{name}");
        }
    }
}
