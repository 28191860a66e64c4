//! Parses and reloads the users files for HTTP Basic authentication (`spec/access.md`).

use super::endpoints::CLOSED;
use crate::log;
use crate::parse::list::FileErrors;
use crate::parse::text::decode_lossy;
use crate::sys::file_watch::{FileWatch, read_complete};
use crate::sys::reload::{FILE_MAX, is_pipe_or_device, read};
use pico_core::endpoints::Users;
use pico_core::internal::passwords::add_user;
use pico_core::internal::rules::clean_user;
use std::mem;
use std::path::{Path, PathBuf};

/// A users file that is reloaded independently of all other files.
///
/// Unlike other files, an invalid users file does not keep its previous contents in effect, because
/// a typo in one line would then keep a removed password valid.
pub(crate) struct UsersFile {
    path: PathBuf,
    users: Users,
    watch: FileWatch,
    /// Whether a poll has read the file.
    was_polled: bool,
    /// Whether the file had errors when it was last read.
    invalid: bool,
    /// Whether the file was a pipe at startup, which can be read only once.
    is_pipe: bool,
    /// The error to log if the file cannot be read, in place of a path that may be a secret.
    redacted_error: Option<String>,
    /// The error at startup, until the file has loaded without errors. It admits nobody meanwhile.
    startup_error: Option<String>,
}

/// The contents of a users file.
#[derive(Default)]
struct Contents {
    /// The users on the valid lines.
    users: Users,
    /// All errors. They never include a name or password.
    errors: Option<String>,
    /// Whether the file has text, but no line that resembles `name:password` or a name.
    has_unknown_format: bool,
    /// Whether the file exceeds a limit, so that none of its lines were read.
    is_too_large: bool,
    /// The first line that seems to end with a comment, which is part of its password.
    commented_line: Option<u64>,
}

/// Reads a users file at startup, when an error in any line makes the whole file unusable.
pub(crate) fn read_users_file(file: &Path) -> Result<Users, String> {
    let Contents { users, errors, .. } = Contents::parse(file, read_complete(file));
    errors.map_or(Ok(users), Err)
}

impl UsersFile {
    /// Tracks a file from which `users` were read at startup.
    pub(crate) fn from_loaded(path: PathBuf, users: Users) -> Self {
        Self {
            watch: FileWatch::new(vec![path.clone()]),
            is_pipe: is_pipe_or_device(&path),
            path,
            users,
            was_polled: false,
            invalid: false,
            redacted_error: None,
            startup_error: None,
        }
    }

    /// Records that the file has failed to load at startup, and so has no users.
    pub(crate) fn mark_broken(&mut self, error: String, redacted_error: Option<String>) {
        self.invalid = true;
        self.redacted_error = redacted_error;
        self.startup_error = Some(error);
    }

    /// Returns the error at startup, unless the file has loaded since.
    pub(crate) fn startup_error(&self) -> Option<&str> {
        self.startup_error.as_deref()
    }

    /// Reads a file that a reloaded rule has introduced, once it is complete. Errors are logged.
    pub(crate) fn load_new(path: PathBuf, redacted_error: Option<String>) -> Self {
        let mut file = Self::from_loaded(path, Users::default());
        file.is_pipe = false;
        file.redacted_error = redacted_error;
        file.reload_if_changed();
        file
    }

    pub(crate) const fn users(&self) -> &Users {
        &self.users
    }

    /// Returns `true` if the file has errors.
    pub(crate) const fn is_unusable(&self) -> bool {
        self.invalid
    }

    /// Reloads the file if it has changed. Returns the previous users if they were replaced.
    pub(crate) fn reload_if_changed(&mut self) -> Option<Users> {
        if self.is_pipe {
            return None;
        }
        let bytes = self.watch.poll(|| {
            // Opening a pipe could block the reloading of all files.
            if is_pipe_or_device(&self.path) {
                return Err("is not a regular file".into());
            }
            read(&self.path)
        })?;
        let bad_name = self.redacted_error.clone().filter(|_| bytes.is_err());
        let Contents {
            users,
            errors,
            has_unknown_format: is_foreign,
            is_too_large,
            commented_line,
        } = Contents::parse(&self.path, bytes);
        let errors = bad_name.or(errors);
        let changed = users != self.users;
        let is_first = !mem::replace(&mut self.was_polled, true);
        let was_invalid = mem::replace(&mut self.invalid, errors.is_some());
        self.startup_error.take_if(|_| errors.is_none());
        if let Some(line) = commented_line {
            log::users_comment(&self.path, line);
        }
        match errors {
            Some(why) if self.startup_error.is_some() => {
                log::file_unusable("users-file", CLOSED, &why);
                return None;
            }
            // The file was overwritten by mistake, or has grown too large. Neither is an attempt to
            // remove a user.
            Some(why) if (is_too_large || is_foreign && !was_invalid) && !self.users.is_empty() => {
                log::users_unusable(&why);
                return None;
            }
            Some(why) => log::users_partly_invalid(&why),
            None if users.is_empty() => log::users_empty(&self.path),
            None if changed || !is_first => log::users_reloaded(&self.path),
            None => {}
        }
        changed.then(|| mem::replace(&mut self.users, users))
    }
}

impl Contents {
    /// Parses the result of reading `file`.
    fn parse(file: &Path, bytes: Result<Vec<u8>, String>) -> Self {
        let unread = |why: &str, is_too_large| {
            let errors = Some(format!("{}: {why}", file.display()));
            Self { errors, is_too_large, ..Self::default() }
        };
        // An encoding error invalidates only its own line.
        let (text, is_lossy) = match bytes {
            Ok(bytes) => decode_lossy(bytes),
            Err(why) => {
                return unread(&why, file.metadata().is_ok_and(|found| found.len() > FILE_MAX));
            }
        };
        let lines = (1..).zip(text.lines().flat_map(|line| line.split('\r')));
        let is_user = |line: &str| !matches!(line.trim_start().chars().next(), None | Some('#'));
        if lines.clone().filter(|(_, line)| is_user(line)).nth(USERS_MAX).is_some() {
            let why = format!(
                "the file has more than {USERS_MAX} users; remove some, or use tokens or a login"
            );
            return unread(&why, true);
        }
        let mut users = Users::default();
        let mut errors = FileErrors::default();
        let mut has_users = false;
        let mut commented_line = None;
        for (number, line) in lines {
            has_users |= line.contains(':') || line.split_whitespace().take(2).count() == 1;
            if !is_user(line) {
                continue;
            }
            if line.contains(" #") || line.contains("\t#") {
                commented_line.get_or_insert(number);
            }
            let added = if line.contains('\0') || is_lossy && line.contains('\u{fffd}') {
                Err("the line is not UTF-8 text: save the file as UTF-8".into())
            } else {
                add_line(&mut users, line)
            };
            if !errors.is_full() {
                errors.ok_or_record(number, added);
            }
        }
        let errors = errors.into_result(file).err().map(|all| all.join("; "));
        let has_unknown_format = errors.is_some() && !has_users;
        Self { users, errors, has_unknown_format, is_too_large: false, commented_line }
    }
}

/// Returns the `NAME:PASSWORD` on a line of a users file, without quotes and surrounding spaces.
pub fn parse_user_line(line: &str) -> Result<String, &'static str> {
    match clean_user(line).split_once(':').map(|(name, password)| (name, password.trim())) {
        None | Some(("", _) | (_, "" | "{PLAIN}")) => {
            Err("expected a name and a password, as NAME:PASSWORD")
        }
        Some((name, password)) => Ok(format!("{name}:{password}")),
    }
}

fn add_line(users: &mut Users, line: &str) -> Result<(), String> {
    if line.len() > LINE_BYTES_MAX {
        return Err(format!(
            "the line is longer than {LINE_BYTES_MAX} bytes; write one NAME:PASSWORD on each line"
        ));
    }
    let trimmed = parse_user_line(line)?;
    if trimmed.contains(char::is_control) {
        return Err("the line contains a control character".into());
    }
    add_user(users, &trimmed).map_err(|why| why.to_string())?;
    // Surrounding spaces and quotes are usually a mistake, but can be part of a plain password.
    if trimmed != line {
        users.add(line);
    }
    Ok(())
}

/// Maximum number of users in a file. Loading that many takes a few seconds and about 250 MiB.
const USERS_MAX: usize = 1_000_000;
/// Maximum length of a line, which parsing copies several times. It exceeds any name with a hash.
const LINE_BYTES_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::file_watch::assume_complete;
    use pico_core::auth::EndpointPattern;
    use pico_core::internal::passwords::{Lookup, look_up};
    use std::fs;

    fn parse(bytes: &[u8]) -> Contents {
        Contents::parse(Path::new("u"), Ok(bytes.into()))
    }

    fn login(users: &Users, credentials: &str) -> Lookup {
        look_up(users, credentials.as_bytes(), &EndpointPattern::parse("a").unwrap())
    }

    fn admits(users: &Users, credentials: &str) -> bool {
        matches!(login(users, credentials), Lookup::Accepted)
    }

    #[test]
    fn line_ends_encodings_and_surrounding_spaces_do_not_matter() {
        let hash = "$apr1$H6uskkkW$LyEjAbLzPSldSIGrphZ///";
        let text = format!("\u{feff}ann:a:b\rbob: c \r\n\n  #eve:e\ncid:d\t\ndan:{hash} \r");
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.into_bytes(), utf16] {
            let Contents { users, errors, .. } = parse(&bytes);
            assert_eq!(errors, None);
            for right in ["ann:a:b", "bob:c", "bob: c ", "cid:d"] {
                assert!(admits(&users, right), "{right}");
            }
            for wrong in ["  #eve:e", "#eve:e", &format!("dan:{hash}"), &format!("dan:{hash} ")] {
                assert!(!admits(&users, wrong), "{wrong}");
            }
            assert!(matches!(login(&users, "dan:x"), Lookup::NeedsHashCheck(check)
                    if &*check.hash.text == hash));
        }
    }

    #[test]
    fn quoted_line_matches_both_without_its_quotes_and_as_written() {
        let users = parse("“ann:a”\nbob:\"b\"\n\u{200b}cid:c\u{200b}".as_bytes()).users;
        for right in ["ann:a", "bob:b", "bob:\"b\"", "cid:c"] {
            assert!(admits(&users, right), "{right}");
        }
    }

    #[test]
    fn users_file_errors_give_the_line_and_omit_credentials() {
        for wrong in [
            &b"secret"[..],
            b":secret",
            b"ann: ",
            b"ann:{PLAIN}",
            b"ann:{SHA}secret",
            b"ann:$2y$secret",
            b"ann:secret\tx",
            b"ann:secret\xe4",
            &b"ann:secret".repeat(500),
            b"a\0n\0n\0:\0x\0",
        ] {
            let Contents { users, errors, .. } = parse(&[b"# x\r\n", wrong, b"\nbob:b"].concat());
            let why = errors.unwrap();
            assert!(why.starts_with("u:2: ") && !why.contains("secret") && !why.contains("ann"));
            assert!(users.len() == 1 && admits(&users, "bob:b"), "{why}");
        }
    }

    #[test]
    fn file_beyond_a_limit_keeps_the_previous_users() {
        let path = std::env::temp_dir().join(format!("pico-many-users-{}", std::process::id()));
        let mut file = UsersFile::from_loaded(path.clone(), parse(b"ann:a").users);
        let mut assert_kept = || {
            assert!(assume_complete(|| file.reload_if_changed()).is_none());
            assert!(file.is_unusable() && admits(file.users(), "ann:a"));
        };
        fs::write(&path, "b:b\n".repeat(USERS_MAX + 1)).unwrap();
        assert_kept();
        fs::File::create(&path).unwrap().set_len(FILE_MAX + 1).unwrap();
        assert_kept();
        fs::remove_file(&path).unwrap();
    }

    #[test]
    fn removed_user_is_rejected_even_if_the_file_has_errors() {
        let path = std::env::temp_dir().join(format!("pico-users-{}", std::process::id()));
        let mut file = UsersFile::from_loaded(path.clone(), Users::default());
        let reload = |file: &mut UsersFile| assume_complete(|| file.reload_if_changed()).is_some();
        for (text, bob, unusable) in [
            (Some(""), false, false),
            (Some("# ann:a\n"), false, false),
            (Some("typo\nbob:b\n"), true, true),
            (Some("ann:{SHA}x\n"), false, true),
            (Some("ann\n"), false, true),
            (None, false, true),
        ] {
            fs::write(&path, "ann:a\nbob:b\n").unwrap();
            assert!(reload(&mut file) && !file.is_unusable());
            text.map_or_else(|| fs::remove_file(&path), |text| fs::write(&path, text)).unwrap();
            assert!(file.reload_if_changed().is_none(), "the file may be partly written");
            assert!(reload(&mut file) && !admits(file.users(), "ann:a"));
            assert_eq!((admits(file.users(), "bob:b"), file.is_unusable()), (bob, unusable));
        }
        for text in ["ann:a\ntypo\n", "a typo\n"] {
            fs::write(&path, text).unwrap();
            assert!(reload(&mut file));
        }
        assert!(file.users().is_empty());
        fs::remove_file(&path).unwrap();
    }
}
