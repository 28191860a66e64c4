//! Credentials for HTTP Basic authentication (RFC 7617).

use crate::auth::credentials;
use crate::head::Fields;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use data_encoding::BASE64;
use subtle::{Choice, ConstantTimeEq as _};

/// A list of usernames and passwords. Clones share the list, and `Debug` output omits it.
#[doc(alias = "BasicAuth")]
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Users(Arc<Vec<Line>>);

/// A `user:password` entry, zero-padded and with its length in the last byte, so that comparison
/// time does not reveal the length.
type Line = [u8; 256];

impl Users {
    /// Adds an entry of the form `user:password`. Returns `false`, and adds nothing, if the entry
    /// is longer than 255 bytes.
    pub fn add(&mut self, line: &str) -> bool {
        let line = padded(line.as_bytes());
        Arc::make_mut(&mut self.0).extend(line);
        line.is_some()
    }

    /// Returns `true` if both values share the same allocation, not merely equal contents.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns `true` if the list has no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `true` if the list contains these `user:password` credentials. The comparison takes
    /// constant time.
    pub(crate) fn has(&self, shown: &[u8]) -> bool {
        let Some(shown) = padded(shown) else { return false };
        let found = self.0.iter().fold(Choice::from(0), |any, line| any | line.ct_eq(&shown));
        found.into()
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Users")
    }
}

/// Returns the decoded `user:password` from the header `name`, if it holds valid Basic credentials.
pub(crate) fn basic_credentials(fields: &Fields, name: &str) -> Option<Vec<u8>> {
    BASE64.decode(credentials(fields, name, b"basic ")?.ok()?).ok()
}

fn padded(text: &[u8]) -> Option<Line> {
    let (mut line, length) = ([0; 256], u8::try_from(text.len()).ok()?);
    line.get_mut(..text.len())?.copy_from_slice(text);
    let [.., last] = &mut line;
    *last = length;
    Some(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_and_its_password_are_one_of_the_lines_or_none() {
        let mut users = Users::default();
        let long = ["ann:", &"x".repeat(251)].concat();
        assert!(users.add("eve:a:b") && users.add(&long) && !users.add(&[&long, "x"].concat()));
        assert!(users.has(b"eve:a:b") && users.has(long.as_bytes()));
        for wrong in ["", "eve", "eve:", "eve:a", "eve:a:b\0", "EVE:a:b", &[&long, "x"].concat()] {
            assert!(!users.has(wrong.as_bytes()), "{wrong}");
        }
        assert!(!Users::default().has(b""));
    }
}
