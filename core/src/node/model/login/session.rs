//! The content of the session cookie.

use super::keys::{KeyId, digest};
use super::site::Site;
use super::{Keys, Settings, extension};
use crate::access::auth::index::Index;
use crate::access::auth::{Revocation, Revoked, TokenName};
use crate::access::login::cookie::Cookie;
use crate::access::login::{AllowList, Identity, wire};
use crate::basics::prelude::*;
use crate::basics::seed::Rng;
use crate::basics::varint::{self, Cursor};
use crate::protocols::head::Fields;

/// A user's login at one [`Site`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Session {
    pub(crate) user: Identity,
    /// The time of the login, in Unix seconds.
    issued: u64,
    /// If groups were dropped for lack of room: the digests of the groups that were preferred, for
    /// the rule and for the agent.
    preferred_group_digests: Option<[[u8; 8]; 2]>,
}

/// The hashes of the groups that an agent admits. They only decide which groups a session keeps, so
/// a collision grants nothing.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct AgentGroups(pub(super) Vec<u8>);

impl Session {
    /// Creates a session that fits into a cookie, or returns `None` if the identity is unusable.
    pub(super) fn new(
        mut user: Identity,
        issued: u64,
        rule: Option<&AllowList>,
        agent: &AgentGroups,
    ) -> Option<Self> {
        if let Some(rule) = rule {
            rule.promote_allowed_email(&mut user);
        }
        let is_name = |name: &String| (1..=NAME_MAX).contains(&name.len());
        if !is_name(&user.subject) || !user.email.iter().all(is_name) {
            return None;
        }
        extension::truncate(&mut user);
        // The extension first uses the room that the subject and the address leave.
        let spare = 2 * NAME_MAX - user.subject.len() - user.email.as_ref().map_or(0, String::len);
        let extension = extension::encode(&user).map_or(0, |text| text.len() + 2);
        let capacity = GROUPS_BYTES - extension.saturating_sub(spare);
        user.groups.retain(|group| !group.is_empty());
        let count = user.groups.len();
        let ignores_case = user.github_login.is_some();
        user.groups.retain(is_name);
        if user.groups.iter().map(|group| group.len() + 2).sum::<usize>() > capacity {
            let in_rule =
                |group: &str| rule.is_some_and(|rule| rule.has_group(group, ignores_case));
            user.groups.retain(|group| in_rule(group) || agent.contains(group));
            // One group suffices for each list, so the groups of one must not displace the other's.
            if let Some(at) = user.groups.iter().position(|group| in_rule(group)) {
                user.groups.swap(0, at);
            }
            if let Some(rest) = user.groups.get_mut(1..) {
                rest.sort_by_key(|group| !agent.contains(group));
            }
            let mut size = 0;
            user.groups.retain(|group| {
                size += group.len() + 2;
                size <= capacity
            });
        }
        user.are_groups_truncated = user.groups.len() < count;
        let preferred_groups =
            user.are_groups_truncated.then(|| [rule_digest(rule), agent.digest()]);
        Some(Self { user, issued, preferred_group_digests: preferred_groups })
    }

    /// Returns the session in a request's cookie, which may have expired, and the ID of its key.
    pub(crate) fn from_cookie(fields: &Fields, site: &Site, keys: &Keys) -> Option<(KeyId, Self)> {
        let sessions = Cookie::Session.values(fields, site.is_secure()).filter_map(|text| {
            let (key, bytes) = keys.open(&site.associated_data(PURPOSE), text)?;
            Some((key, Self::decode(&mut Cursor::new(&bytes))?))
        });
        sessions.max_by_key(|(_, session)| session.issued)
    }

    /// Sets the session cookie in a response.
    pub(super) fn set_cookie(
        &self,
        fields: &mut Fields,
        site: &Site,
        login: &Settings,
        rng: &mut Rng,
    ) {
        let mut bytes = Vec::new();
        self.encode(&mut bytes);
        let value = login.keys.seal(rng, &site.associated_data(PURPOSE), &bytes);
        Cookie::Session.set(fields, site.is_secure(), &value, login.lifetime.as_secs());
    }

    pub(super) const fn issued(&self) -> u64 {
        self.issued
    }

    /// Returns how long the session remains valid after the Unix time `now`, unless it has expired.
    pub(crate) fn remaining_lifetime(&self, now: u64, lifetime: Duration) -> Option<Duration> {
        let age = Duration::from_secs(now.saturating_sub(self.issued));
        lifetime.checked_sub(age).filter(|rest| !rest.is_zero())
    }

    /// Returns whether the session may have dropped a group that `rule` admits.
    pub(crate) fn may_lack_groups_of_rule(&self, rule: &AllowList) -> bool {
        self.preferred_group_digests.is_some_and(|[then, _]| then != rule_digest(Some(rule)))
            && rule.groups().next().is_some()
    }

    /// Returns whether the session may have dropped a group that an agent admits.
    pub(crate) fn may_lack_groups_of_agent(&self, agent: &AgentGroups) -> bool {
        self.preferred_group_digests.is_some_and(|[_, then]| then != agent.digest())
            && !agent.0.is_empty()
    }

    /// Iterates over the names by which `pico revoke subject` can end the session.
    pub(crate) fn subject_names(&self) -> impl Iterator<Item = TokenName> {
        [&self.user.subject]
            .into_iter()
            .chain(self.user.emails())
            .chain(self.user.username())
            .flat_map(|name| TokenName::of_subject(name))
    }

    /// Returns whether a revocation in `index` applies to the session at the Unix time `now`.
    pub(crate) fn is_revoked(&self, index: &Index, site: &Site, issuer: &str, now: u64) -> bool {
        !index.all().is_empty()
            && self
                .revocation_targets(site, issuer)
                .any(|(of, name)| index.revokes(of, &name, self.issued, now))
    }

    /// Returns whether `revocation` applies to the session.
    pub(crate) fn is_revoked_by(&self, revocation: &Revocation, site: &Site, issuer: &str) -> bool {
        self.issued <= u64::from(revocation.at)
            && self
                .revocation_targets(site, issuer)
                .any(|target| target.0 == revocation.of && target.1 == revocation.name)
    }

    fn revocation_targets(
        &self,
        site: &Site,
        issuer: &str,
    ) -> impl Iterator<Item = (Revoked, TokenName)> {
        let issuer = TokenName::new(issuer);
        let subjects = self.subject_names().flat_map(move |name| [name.with_issuer(&issuer), name]);
        let endpoint = (Revoked::Endpoint, TokenName::new(site.endpoint.as_str()));
        subjects.map(|name| (Revoked::Subject, name)).chain([endpoint])
    }

    /// Appends the session, which extends to the end of the plaintext.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let Identity { subject, email, groups, are_groups_omitted, .. } = &self.user;
        varint::put(out, self.issued);
        out.extend([
            u8::from(*are_groups_omitted),
            u8::from(self.preferred_group_digests.is_some()),
        ]);
        out.extend(self.preferred_group_digests.iter().flatten().flatten());
        varint::put_length_prefixed(out, subject.as_bytes());
        varint::put_length_prefixed(out, email.as_deref().unwrap_or_default().as_bytes());
        for group in groups.iter().chain(&extension::encode(&self.user)) {
            varint::put_length_prefixed(out, group.as_bytes());
        }
    }

    pub(super) fn decode(from: &mut Cursor<'_>) -> Option<Self> {
        let issued = from.read_varint().ok()?;
        let are_groups_omitted = from.read_bool().ok()?;
        let preferred_groups = if from.read_bool().ok()? {
            Some([from.read_array().ok()?, from.read_array().ok()?])
        } else {
            None
        };
        let subject = decode_string(from)?;
        let email = Some(decode_string(from)?).filter(|email| !email.is_empty());
        let mut groups = Vec::new();
        while !from.is_empty() {
            groups.push(decode_string(from)?);
        }
        let user = extension::decode(Identity {
            subject,
            email,
            groups,
            are_groups_omitted,
            are_groups_truncated: preferred_groups.is_some(),
            ..Identity::default()
        })?;
        Some(Self { user, issued, preferred_group_digests: preferred_groups })
    }
}

impl AgentGroups {
    pub(crate) fn new(groups: &[String]) -> Self {
        Self(groups.iter().take(wire::GROUPS_MAX).flat_map(|group| Self::hash(group)).collect())
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn contains(&self, group: &str) -> bool {
        !self.0.is_empty() && self.0.as_chunks().0.contains(&Self::hash(group))
    }

    fn hash(group: &str) -> [u8; 4] {
        digest([group.as_bytes()])
    }

    fn digest(&self) -> [u8; 8] {
        digest([&self.0[..]])
    }
}

fn rule_digest(rule: Option<&AllowList>) -> [u8; 8] {
    digest(rule.into_iter().flat_map(AllowList::groups).map(str::as_bytes))
}

pub(super) fn decode_string(from: &mut Cursor<'_>) -> Option<String> {
    core::str::from_utf8(from.read_length_prefixed().ok()?).ok().map(String::from)
}

/// The purpose in the associated data. A new format needs a new purpose.
const PURPOSE: &str = "session-1";
/// The maximum length of a subject, an email address or a group, in bytes.
pub(super) const NAME_MAX: usize = 255;
/// The room for groups. The cookie then stays below 3 KiB, and browsers accept 4 KiB.
const GROUPS_BYTES: usize = 1_536;
