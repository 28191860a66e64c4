//! The rate limits of each client address, which may be forged.

use crate::basics::address::client_network;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::token_bucket::TokenBucket;
use crate::basics::varint::to_u64;

/// The limits of the addresses that have flows.
#[derive(Debug)]
pub(super) struct SourceLimits {
    all: BTreeMap<IpAddr, Source>,
    /// The bytes per second that an address may receive beyond a flow's allowance.
    reply_rate: u64,
}

#[derive(Default, Debug)]
struct Source {
    flow_count: usize,
    new_flow_budget: TokenBucket,
    reply_budget: TokenBucket,
}

impl SourceLimits {
    pub(super) fn new(reply_rate: usize) -> Self {
        Self { all: BTreeMap::new(), reply_rate: to_u64(reply_rate).max(1) }
    }

    /// Adds a flow, unless its address starts too many.
    pub(super) fn try_add_flow(&mut self, now: Instant, address: IpAddr) -> bool {
        let source = self.all.entry(client_network(address)).or_default();
        let is_allowed = try_charge(&mut source.new_flow_budget, now, NEW_FLOW_INTERVAL);
        source.flow_count += usize::from(is_allowed);
        is_allowed
    }

    pub(super) fn remove_flow(&mut self, address: IpAddr) {
        let address = client_network(address);
        if let Some(source) = self.all.get_mut(&address) {
            source.flow_count -= 1;
            if source.flow_count == 0 {
                self.all.remove(&address);
            }
        }
    }

    /// Returns whether an address may receive `bytes` more now, and counts them if so.
    pub(super) fn try_charge_reply(&mut self, now: Instant, address: IpAddr, bytes: usize) -> bool {
        let cost = Duration::from_nanos(to_u64(bytes) * 1_000_000_000 / self.reply_rate);
        let source = self.all.get_mut(&client_network(address));
        source.is_some_and(|source| try_charge(&mut source.reply_budget, now, cost))
    }
}

/// Takes `cost` from a bucket that holds one second, unless the bucket is empty. Going into debt lets
/// any size pass at any rate.
fn try_charge(bucket: &mut TokenBucket, now: Instant, cost: Duration) -> bool {
    let has_tokens = !bucket.is_empty(now, Duration::from_secs(1));
    if has_tokens {
        bucket.take(now, cost);
    }
    has_tokens
}

/// Allows 1,000 new flows per second. A DNS resolver uses a new port for each query.
const NEW_FLOW_INTERVAL: Duration = Duration::from_millis(1);
