//! Remembers the tokens whose issue time was in the future, so that revocations cover them.

use crate::access::auth::index::CLOCK_SKEW;
use crate::access::auth::principal::Principal;
use crate::access::auth::{Grant, Revocation, Revoked, TokenName};
use crate::basics::prelude::*;

/// Recent tokens whose issue time was in the future, by issuer, each with the time of its
/// verification.
#[derive(Debug, Default)]
pub(super) struct FutureDatedTokens(BTreeMap<TokenName, VecDeque<(u64, Arc<Principal>)>>);

impl FutureDatedTokens {
    /// Moves the time of a revocation forward so that it covers the tokens that were presented
    /// before it but claim a later issue time. They would otherwise become valid again at that time.
    pub(super) fn extend_revocation(&self, revocation: &Revocation) -> Revocation {
        let unlimited = Revocation { at: u32::MAX, ..revocation.clone() };
        let applies = |grant: &Grant| match revocation.of {
            Revoked::Subject => unlimited.revokes_token(grant),
            Revoked::Endpoint => revocation.name.text().parse().is_ok_and(|id| grant.covers(&id)),
            Revoked::Token | Revoked::Tunnels => false,
        };
        let at = u64::from(revocation.at);
        let latest = self
            .future_dated_at(at)
            .map(|holder| &holder.grant)
            .filter(|grant| applies(grant))
            .map(|grant| grant.issued)
            .max();
        Revocation { at: u32::try_from(latest.unwrap_or(at)).unwrap_or(u32::MAX), ..unlimited }
    }

    /// Iterates over the tokens that were presented up to `at`, but claim a later issue time.
    pub(super) fn future_dated_at(&self, at: u64) -> impl Iterator<Item = &Principal> {
        let postdated = self.0.values().flatten();
        let missed =
            postdated.filter(move |(seen, holder)| *seen <= at && at < holder.grant.issued);
        missed.map(|(_, holder)| &**holder)
    }

    /// Remembers a verified token if its issue time is slightly in the future.
    pub(super) fn record(&mut self, now: u64, holder: &Arc<Principal>) {
        let grant = &holder.grant;
        // Keep a token beyond its issue time, because a revocation can arrive with a delay.
        self.0.retain(|_, tokens| {
            while tokens.pop_front_if(|(seen, _)| *seen + 2 * CLOCK_SKEW < now).is_some() {}
            !tokens.is_empty()
        });
        if !(now + 1..=now + CLOCK_SKEW).contains(&grant.issued) {
            return;
        }
        // At the limit, the issuer with the most tokens loses its oldest one, so that one issuer
        // cannot displace the tokens of another.
        if self.0.values().map(VecDeque::len).sum::<usize>() >= TOKENS_MAX {
            self.0.values_mut().max_by_key(|all| all.len()).and_then(VecDeque::pop_front);
        }
        self.0.entry(grant.issuer()).or_default().push_back((now, Arc::clone(holder)));
    }
}

/// The maximum number of tokens with a future issue time that a worker remembers.
const TOKENS_MAX: usize = 4_096;
