//! What a listener sees while it is offline, which it reports with its next tunnel.

use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::history::{Cause, Outage};
use crate::interface::log_event::DisconnectReason;

/// The start and the errors of a listener's outage, or nothing while the listener is online.
#[derive(Default, Debug)]
pub(super) struct CurrentOutage(Option<Box<(Instant, Outage)>>);

impl CurrentOutage {
    /// Records the loss of the listener's last tunnel, or a failed attempt to replace it.
    pub(super) fn record_failure(&mut self, now: Instant, why: DisconnectReason) {
        let (_, outage) = &mut **self.0.get_or_insert_with(|| Box::new((now, Outage::default())));
        outage.add(Cause::from_attempt_error(why), 1);
    }

    pub(super) fn end(&mut self) {
        self.0 = None;
    }

    /// Returns the outage up to `now`.
    pub(super) fn report(&self, now: Instant) -> Option<Outage> {
        let (since, outage) = self.0.as_deref()?;
        Some(Outage { duration: now.since(*since), errors: outage.errors.clone() })
    }
}
