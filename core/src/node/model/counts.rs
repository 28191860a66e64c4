//! Request counts by outcome.

/// Request counts of one worker since it started. `begun` is the sum of the other three fields.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counts {
    /// Requests received, including those rejected before their head could be parsed.
    pub begun: u64,
    /// Requests that received a complete response from a service.
    pub answered: u64,
    /// Requests that were refused, interrupted, or canceled by the client.
    pub failed: u64,
    /// Requests in flight.
    pub under_way: u64,
}
