//! Traffic statistics by endpoint, and traces of failed and slow requests.
//!
//! A client's call yields [`Sample`]s. Each worker adds them up in its [`Meter`], and sends the sums
//! to the control plane every two seconds and before it answers a query. The control plane's
//! [`Store`] keeps the time series, so their memory does not grow with the number of workers.
//!
//! The statistics change too often to replicate, so a query adds up the data of all nodes.

mod activity;
mod cause;
mod clients;
mod counts;
mod labeled;
mod meter;
mod series;
mod store;
mod totals;
mod traces;

pub(crate) use activity::{Activity, Diagnosis, State};
pub(crate) use cause::Cause;
pub(crate) use clients::Client;
pub use counts::Counts;
pub(crate) use counts::SparseCounts;
pub(crate) use meter::{Batch, Meter};
pub(crate) use store::{SortKey, Store};
pub(crate) use totals::Billing;
pub use totals::Totals;
pub(crate) use traces::{Attempt, Path, Trace};

use crate::basics::prelude::*;
use crate::routing::RouteKey;

/// What a client's call has done since its previous sample. Most calls yield only one.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    /// The routing key that the client asked for, which may name no endpoint.
    pub(crate) endpoint: Option<RouteKey>,
    /// Whether the call was sent to an upstream, which proves that the endpoint exists.
    pub(crate) routed: bool,
    /// Whether this sample counts the request. Exactly one sample of each call does.
    pub(crate) counts_request: bool,
    /// The service's latency, in microseconds.
    pub(crate) latency: Option<u32>,
    pub(crate) slow: Option<Slowness>,
    pub(crate) service_4xx: bool,
    /// Who has made the call, and whether a rule, a quota or the service has refused it. `None` if
    /// the node lists no clients.
    pub(crate) client: Option<Box<(Client, bool)>>,
    pub(crate) cause: Option<Cause>,
    /// The body bytes from the client and to the client.
    pub(crate) bytes: (u64, u64),
    pub(crate) billing: Billing,
    /// The change in the number of open calls.
    pub(crate) open_delta: i8,
    /// The change in the number of calls whose response is overdue.
    pub(crate) overdue_delta: i8,
    pub(crate) trace: Option<Box<Trace>>,
}

impl Sample {
    /// Returns whether a call that was answered earlier has carried more data, as a working session
    /// or transfer does.
    fn is_progress(&self) -> bool {
        let is_answered = !matches!(self.billing, Billing::Nothing | Billing::Upload);
        !self.counts_request && is_answered && self.cause.is_none() && self.bytes != (0, 0)
    }
}

/// Where a slow request lost its time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Slowness {
    /// In the attempt that was answered, or is still pending.
    LastAttempt,
    /// In failed attempts, or waiting for an agent.
    Delayed,
}

/// The length of one step of a time series, in seconds.
pub(crate) const STEP_SECONDS: u64 = 10;
/// The number of steps in a time series, and the longest window of a query.
pub(crate) const STEPS: u64 = 90;
/// The latency from which a request is slow, unless configured otherwise.
pub(crate) const DEFAULT_SLOW_THRESHOLD: Duration = Duration::from_secs(1);
