//! Users and their passwords, which clients send as Basic credentials (RFC 7617) or as an API key.

use super::hashes::{InvalidUser, Password, PasswordHash};
use super::passwords::{Digest, PasswordCheck};
use crate::access::auth::EndpointPattern;
use crate::basics::prelude::*;
use crate::protocols::bearer::{find_api_key, find_credentials};
use crate::protocols::head::Fields;
use data_encoding::BASE64;

/// A list of usernames and passwords. Clones share the list, and `Debug` output omits it.
#[doc(alias = "BasicAuth")]
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Users(Arc<Entries>);

/// Entries are looked up by digest, so that the time of a lookup does not reveal how much of a name
/// or password is correct.
#[derive(Clone, Default, PartialEq, Eq)]
struct Entries {
    /// The digests of `user:password` for all plain passwords.
    plain: BTreeSet<Digest>,
    /// The password hashes, by the digest of the user name.
    hashed: BTreeMap<Digest, PasswordHash>,
    /// The digests of all user names.
    names: BTreeSet<Digest>,
    /// The number of entries, including duplicates.
    count: usize,
}

/// The result of looking up credentials.
#[derive(Debug)]
pub enum Lookup {
    /// The credentials match a plain password.
    Accepted,
    /// The credentials are invalid.
    Rejected,
    /// The result depends on a password hash, which is too slow to compute on a worker.
    NeedsHashCheck(Box<PasswordCheck>),
}

/// The credentials of a call in flight. `Debug` output omits them.
#[derive(Clone)]
pub(crate) struct PresentedPassword {
    credentials: Vec<u8>,
    /// The hash that the password must match before the call starts.
    hash: Option<PasswordHash>,
}

impl PresentedPassword {
    /// Looks up `user:password`. Unless that is rejected at once, returns it with the check on
    /// which the request still depends, if any.
    pub(crate) fn look_up(
        users: &Users,
        credentials: Vec<u8>,
        rule: &EndpointPattern,
    ) -> Option<(Self, Option<Box<PasswordCheck>>)> {
        let check = match look_up(users, &credentials, rule) {
            Lookup::Accepted => None,
            Lookup::NeedsHashCheck(check) => Some(check),
            Lookup::Rejected => return None,
        };
        let hash = check.as_ref().map(|check| check.hash.clone());
        Some((Self { credentials, hash }, check))
    }

    /// Returns the user's name. Report it only once the password is accepted, because people
    /// mistype passwords into that field.
    pub(crate) fn user(&self) -> String {
        String::from_utf8_lossy(user_name(&self.credentials)).into_owned()
    }

    /// Returns whether `users` accepts the credentials without the computation of another hash.
    pub(super) fn is_listed_in(&self, users: &Users, rule: &EndpointPattern) -> bool {
        match look_up(users, &self.credentials, rule) {
            Lookup::Accepted => true,
            Lookup::NeedsHashCheck(check) => {
                check.hash_belongs_to_user && self.hash.as_ref() == Some(&check.hash)
            }
            Lookup::Rejected => false,
        }
    }
}

impl fmt::Debug for PresentedPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PresentedPassword")
    }
}

impl Users {
    /// Adds an entry of the form `user:password`, with a plain password.
    ///
    /// Returns `false`, and adds nothing, if the entry is longer than 255 bytes or if the password
    /// looks like a hash. To add such a password, write `{PLAIN}` before it.
    pub fn add(&mut self, line: &str) -> bool {
        let password = line.split_once(':').map(|(_, password)| Password::parse(password));
        !matches!(password, Some(Ok(Password::Hashed(_)))) && add_user(self, line).is_ok()
    }

    /// Returns `true` if both values share the same allocation, not merely equal contents.
    pub(crate) fn ptr_eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Returns a number that only the clones of this list share.
    pub(super) fn allocation_id(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// Returns whether `user:password` names one of the users, whatever the password.
    pub(super) fn has_user_of(&self, credentials: &[u8]) -> bool {
        self.0.names.contains(&Digest::of(&[user_name(credentials)]))
    }

    /// Returns whether `other` has every entry of this list.
    pub(super) fn is_subset_of(&self, other: &Self) -> bool {
        let has_hash = |(user, hash)| other.0.hashed.get(user) == Some(hash);
        self.ptr_eq(other)
            || self.0.plain.is_subset(&other.0.plain) && self.0.hashed.iter().all(has_hash)
    }

    /// Iterates over the digests and hashes, in an order that depends only on their values.
    pub(super) fn entries(&self) -> impl Iterator<Item = String> {
        let hashed = self.0.hashed.iter().map(|(user, hash)| BASE64.encode(&user.0) + &hash.text);
        self.0.plain.iter().map(|digest| BASE64.encode(&digest.0)).chain(hashed)
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.0.count
    }

    /// Returns `true` if the list has no entries.
    pub fn is_empty(&self) -> bool {
        self.0.count == 0
    }
}

/// Returns `true` if one list is a clone of the other, and does not merely have equal contents.
pub fn is_same_list(one: &Users, other: &Users) -> bool {
    one.ptr_eq(other)
}

/// Looks up `user:password` credentials that were presented under the rule for `rule`.
///
/// If the list has hashes, a name without one is checked against another user's hash and then
/// rejected. The response time therefore does not reveal which users exist.
pub fn look_up(users: &Users, credentials: &[u8], rule: &EndpointPattern) -> Lookup {
    let Entries { plain, hashed, .. } = &*users.0;
    if credentials.len() > CREDENTIALS_MAX {
        return Lookup::Rejected;
    }
    if plain.contains(&Digest::of(&[credentials])) {
        return Lookup::Accepted;
    }
    let mut parts = credentials.splitn(2, |byte| *byte == b':');
    let (Some(name), Some(password)) = (parts.next(), parts.next()) else {
        return Lookup::Rejected;
    };
    let user = Digest::of(&[name]);
    match hashed.range(user..).next().or_else(|| hashed.first_key_value()) {
        Some((owner, hash)) => {
            let check = PasswordCheck::new(rule, name, password, hash, *owner == user);
            Lookup::NeedsHashCheck(Box::new(check))
        }
        None => Lookup::Rejected,
    }
}

/// Adds an entry of the form `user:password` or `user:hash`.
///
/// A worker or agent with hashed passwords requires a driver that answers its [`PasswordCheck`]s.
pub fn add_user(users: &mut Users, line: &str) -> Result<(), InvalidUser> {
    let entries = Arc::make_mut(&mut users.0);
    let mut add_plain = |credentials: &[u8]| {
        if credentials.len() > CREDENTIALS_MAX {
            return Err(InvalidUser::TooLong);
        }
        entries.plain.insert(Digest::of(&[credentials]));
        Ok(())
    };
    match line.split_once(':').map(|(name, password)| (name, Password::parse(password))) {
        None => add_plain(line.as_bytes())?,
        Some((name, Ok(Password::Plain(plain)))) => add_plain([name, plain].join(":").as_bytes())?,
        Some((name, Ok(Password::Hashed(hash)))) => {
            let first = entries.hashed.entry(Digest::of(&[name.as_bytes()]));
            if *first.or_insert_with(|| hash.clone()) != hash {
                return Err(InvalidUser::DuplicateHash);
            }
        }
        Some((_, Err(error))) => return Err(error),
    }
    entries.names.insert(Digest::of(&[user_name(line.as_bytes())]));
    entries.count += 1;
    Ok(())
}

/// Returns the form in which a record stores a password: the hash if the password is one, and
/// otherwise the digest by which [`look_up`] finds it.
pub(crate) fn stored_password(name: &str, password: &str) -> Result<String, InvalidUser> {
    match Password::parse(password)? {
        Password::Hashed(hash) => Ok((*hash.text).into()),
        Password::Plain(plain) if name.len() + plain.len() < CREDENTIALS_MAX => {
            Ok(BASE64.encode(&Digest::of(&[[name, plain].join(":").as_bytes()]).0))
        }
        Password::Plain(_) => Err(InvalidUser::TooLong),
    }
}

/// Adds a user with a password from [`stored_password`].
pub(crate) fn add_stored_user(
    users: &mut Users,
    name: &str,
    stored: &str,
) -> Result<(), InvalidUser> {
    if matches!(Password::parse(stored), Ok(Password::Hashed(_))) {
        return add_user(users, &[name, stored].join(":"));
    }
    let digest = BASE64.decode(stored.as_bytes()).ok().and_then(|bytes| bytes.try_into().ok());
    let entries = Arc::make_mut(&mut users.0);
    entries.plain.insert(Digest(digest.ok_or(InvalidUser::Malformed)?));
    entries.names.insert(Digest::of(&[name.as_bytes()]));
    entries.count += 1;
    Ok(())
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Users")
    }
}

/// Returns the decoded `user:password` from the header `name`, if it holds valid Basic credentials.
pub(crate) fn basic_credentials(fields: &Fields, name: &str) -> Option<Vec<u8>> {
    BASE64.decode(find_credentials(fields, name, b"basic ")?.ok()?).ok()
}

/// Returns the `user:password` from the header `name`, if it holds Basic credentials or an API key.
pub(crate) fn find_password(fields: &Fields, name: &str) -> Option<Vec<u8>> {
    basic_credentials(fields, name).or_else(|| find_api_key(fields, name).map(<[u8]>::to_vec))
}

fn user_name(credentials: &[u8]) -> &[u8] {
    credentials.split(|byte| *byte == b':').next().unwrap_or_default()
}

/// The maximum length of `user:password`, in bytes.
const CREDENTIALS_MAX: usize = 255;

#[cfg(test)]
mod tests {
    use super::*;

    const HASHED: &str = "ann:$apr1$H6uskkkW$LyEjAbLzPSldSIGrphZ///";

    fn look_up(users: &Users, credentials: &str) -> Lookup {
        super::look_up(users, credentials.as_bytes(), &EndpointPattern::parse("a").unwrap())
    }

    #[test]
    fn plain_credentials_must_match_an_entry_exactly() {
        let mut users = Users::default();
        let long = ["ann:", &"x".repeat(251)].concat();
        assert!(users.add("eve:a:b") && users.add("eve:{PLAIN}*") && users.add(&long));
        assert!(!users.add(&[&long, "x"].concat()));
        for right in ["eve:a:b", "eve:*", &long] {
            assert!(matches!(look_up(&users, right), Lookup::Accepted), "{right}");
        }
        for wrong in ["", "eve", "eve:", "eve:a", "eve:a:b\0", "EVE:a:b", &[&long, "x"].concat()] {
            assert!(matches!(look_up(&users, wrong), Lookup::Rejected), "{wrong}");
        }
        assert!(matches!(look_up(&Users::default(), ""), Lookup::Rejected));
    }

    #[test]
    fn users_add_rejects_hashed_passwords() {
        let mut users = Users::default();
        assert!(!users.add(HASHED) && !users.add("ann:abJnggxhB/yWI") && users.is_empty());
        assert!(matches!(look_up(&users, HASHED), Lookup::Rejected));
    }

    #[test]
    fn every_failed_login_costs_one_hash_and_a_hash_admits_only_its_user() {
        let mut users = Users::default();
        add_user(&mut users, HASHED).unwrap();
        add_user(&mut users, "bob:plain").unwrap();
        assert_eq!(
            add_user(&mut users, &HASHED.replace("H6", "h6")),
            Err(InvalidUser::DuplicateHash)
        );
        assert!(matches!(look_up(&users, "bob:plain"), Lookup::Accepted));
        for name in ["ann", "bob", "cid", "dan", "eve", ""] {
            let Lookup::NeedsHashCheck(check) = look_up(&users, &[name, ":password"].concat())
            else {
                panic!("{name} was answered without a hash");
            };
            assert_eq!(check.result(true).is_accepted(), name == "ann");
            assert!(!check.result(false).is_accepted());
        }
    }
}
