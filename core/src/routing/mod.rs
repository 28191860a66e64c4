//! Endpoint names, the routing table and load balancing.
//!
//! A node routes each *call*, which is one request with its response or one connection, in three
//! steps:
//!
//! 1. **Determine the endpoint.** An HTTP request names an [`EndpointId`] in the
//!    [`x-pico-endpoint`](HEADER) header, or else in its host name: as a custom domain ([`Hosts`]),
//!    through the node's [`PublicUrl`], or as the first label. The ID and the [`Protocol`] form a
//!    [`RouteKey`].
//! 2. **Look up the upstreams** in the routing table, [`Routes`]. An [`Upstream`] has a weight and
//!    a target ([`Target`]): a tunnel from an agent to this node, or another node with such
//!    tunnels.
//! 3. **Select one upstream** with [`choose()`], which prefers healthy targets with few calls in
//!    flight ([`Loads`]).
//!
//! A node's state machines perform these steps themselves. Use the table and the load balancer
//! directly to build a proxy of your own. Both are plain data structures, without timers or I/O.
//!
//! # Maintaining the table
//!
//! Pass a [`RouteChange`] to [`Routes::update`] whenever a tunnel opens or closes, and whenever
//! gossip reports a change to another node's endpoints. The example in [`gossip`](crate::gossip)
//! fills a table in this way. A clone of the table is a cheap snapshot, so one thread can apply the
//! changes and send clones to the threads that route calls.
//!
//! # Balancing calls
//!
//! Keep one [`Loads`] per thread. For each call:
//!
//! 1. Call [`choose()`]. If it returns `None`, no upstream can take the call.
//! 2. Call [`Loads::begin`] when you send the call, and [`Loads::end`] when it completes or fails.
//! 3. To retry, call `choose` again with the failed attempt ([`FailedAttempt`]). Gossip takes time
//!    to spread, so expect that a node sometimes no longer serves the endpoint. You decide whether
//!    a retry is safe, for example with [`Reset::started`](crate::rpc::Reset::started).
//!
//! ```
//! use pico_core::Seed;
//! use pico_core::id::InstanceId;
//! use pico_core::routing::{Failure, Loads, PeerHealth, Target, FailedAttempt, choose};
//! use pico_core::routing::{Protocol, RouteChange, RouteKey, Routes};
//!
//! // Two other nodes each have one tunnel for the endpoint.
//! let shop = RouteKey::new(Protocol::Http, "shop".parse()?)?;
//! let mut routes = Routes::new();
//! routes.update(&RouteChange::insert(shop.clone(), Target::Node(InstanceId(1)), 1));
//! routes.update(&RouteChange::insert(shop.clone(), Target::Node(InstanceId(2)), 1));
//!
//! let upstreams = routes.upstreams(&shop);
//! let health = |_instance| Some(PeerHealth::Alive);
//! let mut loads = Loads::new();
//! let mut rng = Seed::from_u64(1).into_rng();
//!
//! // While the first call is in flight, the second goes to the other node.
//! let first = choose(upstreams, &loads, health, None, &mut rng).unwrap();
//! loads.begin(first.place);
//! let second = choose(upstreams, &loads, health, None, &mut rng).unwrap();
//! loads.begin(second.place);
//! assert_ne!(first, second);
//!
//! // The second call fails. Its retry avoids that node, although the node is now idle.
//! loads.end(second.place);
//! let failed = FailedAttempt { place: second.place, failure: Failure::Stale };
//! assert_eq!(choose(upstreams, &loads, health, Some(failed), &mut rng), Some(first));
//! # Ok::<(), pico_core::Reason>(())
//! ```
//!
//! Before Pico's workers call `choose`, they also narrow the candidates by health checks, outlier
//! detection and distance.

pub(crate) mod advertisement;
mod choose;
mod distance;
mod endpoint;
mod fast_failures;
mod hosts;
pub(crate) mod key;
pub(crate) mod outliers;
pub(crate) mod own_hosts;
mod peers;
mod public_url;
mod replicas;
pub(crate) mod routes;
mod search;
mod selector;
mod sessions;
mod shortcuts;
mod tenant_filter;

pub(crate) use advertisement::{Advertisement, AgentState, Roles, TunnelState};
pub(crate) use choose::BUSY_DURATION;
pub use choose::{FailedAttempt, Failure, Loads, choose};
pub(crate) use distance::{AgentDistance, Distances, NodeDistances};
pub use endpoint::{EndpointId, HEADER};
#[doc(hidden)]
pub use endpoint::{endpoint_among, endpoint_of};
pub(crate) use endpoint::{
    endpoint_by_authority, endpoint_by_header, endpoint_by_host, endpoint_by_name, host_name,
    host_of,
};
pub(crate) use fast_failures::FastFailureTracker;
pub use hosts::{HostError, Hosts};
pub(crate) use hosts::{ManagedHosts, ServerNames};
pub use key::{Protocol, RouteKey};
pub(crate) use outliers::{AttemptKind, AttemptOutcome, EjectionChange, OutlierDetector, Rank};
pub use peers::PeerHealth;
#[doc(hidden)]
pub use peers::{Peer, Peers};
pub use public_url::PublicUrl;
pub(crate) use public_url::port_url;
pub(crate) use replicas::{Condition, ReplicaRoute, ReplicaSet};
pub(crate) use routes::Route;
pub use routes::{RouteChange, Routes, Target, Upstream};
#[doc(hidden)]
pub use search::Search;
pub(crate) use selector::Selector;
pub(crate) use sessions::LoadTag;
pub(crate) use shortcuts::EXACT_WEIGHT_MAX;
pub(crate) use tenant_filter::{PLAIN_SUFFIX, PlainNames, TenantFilter};
