//! The accounts that may use an endpoint after login (`spec/access.md`).

use super::Identity;
use crate::basics::prelude::*;
use crate::protocols::colleagues::is_user_name;

/// A list of email addresses, email domains, groups and subjects at the login provider, and of
/// users of this server. An empty list admits nobody.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct AllowList {
    /// In lowercase, like `domains`.
    emails: BTreeSet<String>,
    domains: BTreeSet<String>,
    groups: BTreeSet<String>,
    subjects: BTreeSet<String>,
    /// `groups` and `subjects` in lowercase, for the providers whose names ignore case.
    lowercase_groups: BTreeSet<String>,
    lowercase_subjects: BTreeSet<String>,
    /// The users of this server, who present the token of their own login.
    colleagues: BTreeSet<String>,
}

impl AllowList {
    /// Parses a list, which must not be empty.
    pub fn parse<'a>(entries: impl IntoIterator<Item = &'a str>) -> Result<Self, String> {
        let mut list = Self::default();
        entries.into_iter().try_for_each(|entry| list.add(entry))?;
        if list == Self::default() {
            return Err(Self::EMPTY_MESSAGE.into());
        }
        Ok(list)
    }

    /// Adds one entry, such as `ann@example.com`, `*@example.com`, `group:ops`, `user:42` or `bob`.
    pub fn add(&mut self, entry: &str) -> Result<(), String> {
        let entry = entry.trim();
        let (set, value) = match (entry.split_once(':'), split_email(entry)) {
            _ if entry.len() > ENTRY_MAX_BYTES || entry.contains(char::is_control) => {
                return Err(format!(
                    "expected at most {ENTRY_MAX_BYTES} bytes without control characters"
                ));
            }
            (Some(("group", name)), _) if is_valid_name(name.trim()) => {
                self.lowercase_groups.insert(name.trim().to_ascii_lowercase());
                (&mut self.groups, name.trim().into())
            }
            (Some(("user", name)), _) if is_valid_name(name.trim()) => {
                self.lowercase_subjects.insert(name.trim().to_ascii_lowercase());
                (&mut self.subjects, name.trim().into())
            }
            (None, Some(("*", domain))) if is_literal(domain) => {
                (&mut self.domains, domain.to_ascii_lowercase())
            }
            (None, Some(_)) if is_literal(entry) => (&mut self.emails, entry.to_ascii_lowercase()),
            _ if is_user_name(entry) => (&mut self.colleagues, entry.into()),
            _ => return Err(Self::invalid_entry_error(entry)),
        };
        set.insert(value);
        Ok(())
    }

    /// Returns whether an entry matches the user. A domain does not match its subdomains.
    pub fn allows(&self, user: &Identity) -> bool {
        self.allows_primary_identity(user)
            || user.other_emails.iter().any(|email| self.has_email(email))
    }

    /// Makes another verified address the user's main one, if only that address admits the user.
    pub(crate) fn promote_allowed_email(&self, user: &mut Identity) {
        if let Some(at) = user.other_emails.iter().position(|email| self.has_email(email))
            && !self.allows_primary_identity(user)
        {
            let listed = user.other_emails.remove(at);
            if let Some(primary) = user.email.replace(listed) {
                user.other_emails.insert(0, primary);
            }
        }
    }

    /// Returns whether `other` admits every account that this list admits.
    pub(crate) fn is_subset_of(&self, other: &Self) -> bool {
        self.emails.iter().all(|email| other.has_email(email))
            && self.domains.is_subset(&other.domains)
            && self.groups.is_subset(&other.groups)
            && self.subjects.is_subset(&other.subjects)
            && self.colleagues.is_subset(&other.colleagues)
    }

    /// Returns whether an entry needs a login provider.
    pub fn has_accounts(&self) -> bool {
        [&self.emails, &self.domains, &self.groups, &self.subjects]
            .iter()
            .any(|set| !set.is_empty())
    }

    pub(crate) fn has_colleague(&self, name: &str) -> bool {
        self.colleagues.contains(name)
    }

    /// Returns the listed users of this server.
    pub const fn colleagues(&self) -> &BTreeSet<String> {
        &self.colleagues
    }

    pub(crate) fn has_group(&self, group: &str, ignores_case: bool) -> bool {
        self.groups.contains(group)
            || ignores_case && contains_any_case(&self.lowercase_groups, group)
    }

    /// Iterates over the names of the listed groups.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.groups.iter().map(String::as_str)
    }

    /// Iterates over the entries in their canonical form and order.
    pub fn entries(&self) -> impl Iterator<Item = String> {
        let Self { emails, domains, groups, subjects, colleagues, .. } = self;
        [("", emails), ("*@", domains), ("group:", groups), ("user:", subjects), ("", colleagues)]
            .into_iter()
            .flat_map(|(prefix, set)| set.iter().map(move |value| format!("{prefix}{value}")))
    }

    /// Returns the error for an entry of an unknown form.
    pub(crate) fn invalid_entry_error(entry: &str) -> String {
        format!(
            "expected an address such as ann@example.com, a domain such as *@example.com, \
             group:NAME, user:ID, or a user of this server such as bob, not {entry:?}"
        )
    }

    fn allows_primary_identity(&self, user: &Identity) -> bool {
        user.email.as_ref().is_some_and(|email| self.has_email(email))
            || self.subjects.contains(&user.subject)
            || user.username().is_some_and(|name| contains_any_case(&self.lowercase_subjects, name))
            || user.groups.iter().any(|group| self.has_group(group, user.github_login.is_some()))
    }

    fn has_email(&self, email: &str) -> bool {
        // Only ASCII is folded, because the Kelvin sign would otherwise match the letter k.
        let email = email.to_ascii_lowercase();
        split_email(&email).is_some_and(|(_, domain)| {
            self.emails.contains(&email) || self.domains.contains(domain)
        })
    }

    /// The error for a list that is empty or missing.
    pub const EMPTY_MESSAGE: &str = "expected at least one entry, such as *@example.com or \
        group:support; without a list, every account of the provider could log in";
}

fn contains_any_case(lowercase: &BTreeSet<String>, name: &str) -> bool {
    lowercase.contains(&name.to_ascii_lowercase())
}

/// Splits an address that has exactly one `@`. Providers and services disagree about the domain of
/// an address with more.
fn split_email(email: &str) -> Option<(&str, &str)> {
    let (name, domain) = email.split_once('@')?;
    (!name.is_empty() && !domain.is_empty() && !domain.contains('@')).then_some((name, domain))
}

/// Returns whether the text has no wildcard, and is not several entries or a name with an address.
fn is_literal(text: &str) -> bool {
    !text.contains(|c: char| c.is_whitespace() || "*,;<>\"".contains(c))
}

fn is_valid_name(text: &str) -> bool {
    !text.is_empty() && !text.contains('*')
}

const ENTRY_MAX_BYTES: usize = 255;
