//! Status queries that cover the whole cluster (`spec/admin.md`).
//!
//! The node that receives a query sends its request target to all live nodes. Each node gathers a
//! partial result from its workers and its control plane. The first node merges these parts, and
//! lists the nodes whose part is missing.
//!
//! To add a query, implement [`ClusterQuery`] and add the type to the list in `registry.rs`.

mod certificates;
mod history;
mod job;
pub(super) mod overview;
mod parameters;
pub(super) mod response;

pub(super) use job::Job;
pub(super) use job::is_known;
pub(super) use parameters::Parameters;
pub(super) use response::Refusal;

use super::node::Node;
use super::worker::Worker;
use crate::id::{AskId, WorkerId};
use crate::time::Instant;
use alloc::string::String;
use core::fmt::Debug;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A status query that all nodes contribute to.
pub(super) trait ClusterQuery: Clone + Debug {
    /// The path on the admin port, under `/status/`. A path that ends with `/` is a prefix.
    const PATH: &'static str;

    /// Whether the workers contribute to the result.
    const ASKS_WORKERS: bool = true;

    /// A partial result. Nodes exchange it as JSON of at most [`PART_MAX_BYTES`], so it must
    /// tolerate the missing and unknown fields of other versions.
    type Part: Clone + Debug + Default + Serialize + DeserializeOwned;

    /// Parses a request. `rest` is the percent-decoded path after [`PATH`](Self::PATH). The request
    /// is refused if any parameter other than `node` remains in `parameters`.
    fn parse(rest: &str, parameters: &mut Parameters) -> Result<Self, Refusal>;

    /// Returns one worker's part.
    fn gather_worker(&self, _worker: &Worker, _cx: &Context<'_>) -> Self::Part {
        Self::Part::default()
    }

    /// Completes one node's part. `part` holds the merged parts of the node's workers.
    fn gather_node(&self, _node: &Node, _cx: &Context<'_>, _part: &mut Self::Part) {}

    /// Adds the part of another worker or node. Parts arrive in any order. A peer can send any
    /// value, so this method must not panic and must keep `part` bounded.
    fn merge(&self, part: &mut Self::Part, other: Self::Part);

    /// Returns the request target of a second query, whose result replaces `part`. A ranking uses
    /// it to collect the exact totals of the candidates that the first round found.
    fn next_round(&self, _part: &Self::Part) -> Option<String> {
        None
    }

    /// Turns the merged parts into the fields of the response, on the node that received the query.
    fn finish(
        &self,
        node: &Node,
        cx: &Context<'_>,
        part: Self::Part,
    ) -> Result<impl Serialize, Refusal>;
}

/// The time and place at which a query is evaluated.
#[derive(Clone, Copy, Debug)]
pub(super) struct Context<'a> {
    pub(super) now: Instant,
    /// The wall-clock time at which the query reached this node, in Unix seconds.
    pub(super) unix: u64,
    /// The name of this node.
    pub(super) node: &'a str,
}

/// Who sent a query, which determines the nodes that it covers and the form of the response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Origin {
    /// An operator, who receives the result for the whole cluster.
    Operator,
    /// Another node, which receives only this node's part.
    Peer,
}

/// A cluster-wide query, as a worker sends it to the control plane.
#[derive(Clone, Debug)]
pub struct Request {
    /// The worker that waits for the response, and its ID for the query.
    pub(super) requester: (WorkerId, AskId),
    pub(super) origin: Origin,
    /// The path and query string on the admin port.
    pub(super) target: String,
    /// The only node to ask, if the request names one.
    pub(super) only: Option<String>,
    pub(super) unix: u64,
    pub(super) job: Job,
}

/// The path prefix under which a node serves its parts to other nodes, in place of `/status/`.
pub(super) const PART_PREFIX: &str = "/status/part/";

/// The maximum size of one node's encoded part.
pub(super) const PART_MAX_BYTES: usize = 4 << 20;
