//! The list of cluster-wide queries, and the dispatch to their implementations.

use super::response::{self, Missing, NodePart, Response};
use super::{ClusterQuery, Context, Parameters, Refusal};
use crate::gossip::NodeId;
use crate::reason::Reason;
use crate::server::node::Node;
use crate::server::status::route::percent_decoded;
use crate::server::worker::Worker;
use alloc::boxed::Box;
use alloc::string::String;

/// A parsed cluster-wide query, and the part of its result that has been collected so far.
#[derive(Clone, Debug)]
pub struct Job(Kind);

macro_rules! queries {
    ($($name:ident($query:ty),)+) => {
        #[derive(Clone, Debug)]
        enum Kind {
            $($name(Box<$query>, Box<<$query as ClusterQuery>::Part>),)+
        }

        /// Returns whether `path` belongs to a cluster-wide query.
        pub(in crate::server) fn is_known(path: &str) -> bool {
            $(rest::<$query>(path).is_some())||+
        }

        impl Job {
            fn new(path: &str, parameters: &mut Parameters) -> Result<Self, Refusal> {
                $(if let Some(rest) = rest::<$query>(path) {
                    let rest = percent_decoded(rest).ok_or(Reason::InvalidQuery)?;
                    let query = <$query as ClusterQuery>::parse(&rest, parameters)?;
                    return Ok(Self(Kind::$name(Box::new(query), Box::default())));
                })+
                Err(Reason::NotFound.into())
            }

            pub(in crate::server) fn asks_workers(&self) -> bool {
                match self.0 {
                    $(Kind::$name(..) => <$query>::ASKS_WORKERS,)+
                }
            }

            pub(in crate::server) fn gather_worker(&mut self, worker: &Worker, cx: &Context<'_>) {
                match &mut self.0 {
                    $(Kind::$name(query, part) => **part = query.gather_worker(worker, cx),)+
                }
            }

            pub(in crate::server) fn gather_node(&mut self, node: &Node, cx: &Context<'_>) {
                match &mut self.0 {
                    $(Kind::$name(query, part) => query.gather_node(node, cx, part),)+
                }
            }

            /// Adds the part of a clone of this job.
            pub(in crate::server) fn merge(&mut self, other: Self) {
                match (&mut self.0, other.0) {
                    $((Kind::$name(query, part), Kind::$name(_, other)) => {
                        ClusterQuery::merge(&**query, part, *other);
                    })+
                    #[allow(unreachable_patterns, reason = "the list may have only one entry")]
                    _ => debug_assert!(false, "only the parts of one query are merged"),
                }
            }

            /// Adds the part in another node's response. Returns whether that part is complete, or
            /// `None` if the response is invalid.
            pub(in crate::server) fn merge_json(&mut self, json: &[u8]) -> Option<bool> {
                match &mut self.0 {
                    $(Kind::$name(query, part) => merge_json(&**query, part, json),)+
                }
            }

            pub(in crate::server) fn next_round(&self) -> Option<String> {
                match &self.0 {
                    $(Kind::$name(query, part) => query.next_round(part),)+
                }
            }

            pub(in crate::server) fn respond_to_peer(&self, complete: bool) -> Response {
                match &self.0 {
                    $(Kind::$name(_, part) => response::to_peer(part, complete),)+
                }
            }

            pub(in crate::server) fn respond_to_operator(
                self,
                node: &Node,
                cx: &Context<'_>,
                missing: &Missing,
            ) -> Response {
                match self.0 {
                    $(Kind::$name(query, part) => {
                        response::to_operator(cx, missing, query.finish(node, cx, *part))
                    })+
                }
            }
        }
    };
}

queries! {
    Certificates(super::certificates::Certificates),
    Overview(super::overview::Overview),
    Agents(super::history::Agents),
    History(super::history::Endpoint),
    Offline(super::history::Offline),
    Unattributed(super::history::Unattributed),
    Traffic(crate::server::traffic::Summary),
    TrafficList(crate::server::traffic::List),
    TrafficDetail(crate::server::traffic::Detail),
    Failures(crate::server::traffic::Failures),
    Explain(crate::server::traffic::Explain),
}

impl Job {
    /// Parses a request target. Also returns the `node` parameter, unless the query has taken it.
    pub(in crate::server) fn parse(target: &str) -> Result<(Self, Option<String>), Refusal> {
        // The target is sent on to other nodes.
        if !target.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Refusal::new(Reason::InvalidQuery, "the query must be percent-encoded"));
        }
        let (path, text) = target.split_once('?').unwrap_or((target, ""));
        let mut parameters = Parameters::read(text)?;
        let job = Self::new(path, &mut parameters)?;
        let only = parameters.take("node");
        if only.as_ref().is_some_and(|name| NodeId::parse(name.as_bytes()).is_err()) {
            return Err(Refusal::new(Reason::InvalidQuery, "invalid value of parameter node"));
        }
        parameters.finish()?;
        Ok((job, only))
    }
}

/// Returns what follows the query's own path in `path`, or `None` if the path is another one.
fn rest<Q: ClusterQuery>(path: &str) -> Option<&str> {
    path.strip_prefix(Q::PATH).filter(|rest| rest.is_empty() || Q::PATH.ends_with('/'))
}

fn merge_json<Q: ClusterQuery>(query: &Q, part: &mut Q::Part, json: &[u8]) -> Option<bool> {
    let other: NodePart<Q::Part> = serde_json::from_slice(json).ok()?;
    query.merge(part, other.part);
    Some(other.complete)
}
