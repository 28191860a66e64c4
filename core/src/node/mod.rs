//! A node: the server to which agents and clients connect.
//!
//! These are the state machines that `pico server` and the simulator run. Create them from one
//! [`NodeConfig`]. Each is a [`Host`](crate::host::Host), so one driver can run all of them, on one
//! thread or on one thread each. The [`host`](crate::host) module lists the duties of a driver.
//!
//! | State machine | Number | [`Address`](crate::host::Address) | Listening sockets |
//! | --- | --- | --- | --- |
//! | [`ControlPlane`] | One | `Node` | The UDP socket of the gossip port |
//! | [`Worker`] | [`NodeConfig::workers`] | `Worker(id)` | All TCP ports, including the gossip port |
//! | [`Verifier`] | One, if a port requires tokens | `Verifier` | None |
//!
//! # Messages
//!
//! The state machines share no memory that changes, and exchange opaque [`Message`]s instead. For
//! each [`Action::Letter`](crate::host::Action::Letter), the driver does one of two things:
//!
//! - If the message is a [`Message::Driver`], the driver performs that [`DriverRequest`], such as a
//!   write to storage.
//! - Otherwise the driver passes the message to the addressed state machine of the same node, as
//!   [`Input::Letter`](crate::host::Input::Letter). It must not drop or reorder messages.
//!
//! If an address has no state machine, the driver does not match the configuration. Treat that as a
//! fatal error, because requests and shutdowns would wait for the missing machine. Messages can
//! contain times, so all state machines of a node must use the same origin for their
//! [`Instant`](crate::Instant).
//!
//! # Ports
//!
//! | [`Port`](crate::host::Port) | Peers |
//! | --- | --- |
//! | `Proxy` | Clients. A request names its endpoint in the first label of `Host`, as in `shop.example.com`, or in the header `x-pico-endpoint`. |
//! | `Upstream` | Agents |
//! | `Gossip` | Other nodes, over both TCP and UDP at the address in the gossip settings |
//! | `Admin` | Operators and load balancers. `GET /ready` returns 200 once the node has joined its cluster. |
//!
//! An endpoint is closed unless it is protected or
//! [declared public](crate::agent::ListenerOptions::public). Only a [`Trial`] has an exception.
//!
//! By default, no port requires a token, so anybody who can reach the upstream port can register
//! any endpoint. Set [`NodeConfig::token_ports`] on a network that you do not trust.
//!
//! # Clusters
//!
//! Give each node its own name, instance ID and [`Seed`](crate::Seed), and list the gossip address
//! of at least one other node in [`NodeConfig::seeds`]. The nodes then learn each other's endpoints
//! by [gossip](crate::gossip), and [`ControlPlane::routes`] shows what a node has learned. A
//! worker forwards a request to another node over a *link*, which it dials with
//! [`Transport::Cluster`](crate::host::Transport::Cluster).
//!
//! **A node trusts every TCP connection to its gossip port.** Tokens do not protect that port, and
//! the cluster keys in the gossip settings encrypt only datagrams. Unless the network is trusted,
//! the driver must authenticate and encrypt these connections. Pico's driver uses Noise, as
//! `spec/link.md` specifies. If all nodes have your driver, it can use mutual TLS instead. Confirm
//! either with [`NodeConfig::gossip_port_is_secured`].
//!
//! Nodes without cluster keys route requests, but do not replicate secrets. A cluster of several
//! such nodes therefore refuses to create tenants and managed rules.
//!
//! # Tenants and managed rules
//!
//! The admin port serves the management API for all nodes of the cluster. Changes require an
//! operator's token, so add the admin port to [`NodeConfig::token_ports`], run a [`Verifier`], and
//! answer [`DriverRequest::CheckToken`]. To keep the changes across restarts, set
//! [`NodeConfig::storage`].
//!
//! | Request | JSON body | Effect |
//! | --- | --- | --- |
//! | `PUT /rules/shop` | `{"methods": ["GET"]}` | Restricts an endpoint |
//! | `PUT /tenants/acme` | `{}` | Creates a tenant, who owns `acme` and `acme-*` |
//! | `POST /tenants/acme/credentials` | `{"scope": "manage"}` | Returns a `token` for the tenant |
//! | `POST /ports` | `{"endpoint": "db"}` | Assigns a public port |
//! | `POST /revocations?subject=ann` | | Revokes a subject's tokens |
//!
//! The file `spec/management.md` in Pico's repository describes all routes.
//!
//! A public port needs [`NodeConfig::public_ports`], and an agent that serves the endpoint with
//! [`ListenerOptions::tcp`](crate::agent::ListenerOptions::tcp). One worker of every node opens the
//! same port number, so nodes on one machine need different IP addresses. The field `status` in the
//! response shows whether a node has failed to listen.
//!
//! # What the shell adds
//!
//! Automatic certificates, browser login, the webhook and TLS passthrough need the TLS and HTTP
//! clients of Pico's own driver, so [`NodeConfig`] has no documented fields for them. To use them
//! on another async runtime, implement `Platform` of the `pico-shell` crate.
//!
//! That crate also renders the dashboard, `/metrics` and `/openapi.json`. These routes return 404
//! unless you call `pico_shell::config::enable_admin_pages`.
//!
//! # Example
//!
//! This program runs a node and an agent on one thread, with the sockets of the standard library.
//!
#![doc = concat!("```no_run\n", include_str!("../../examples/std_net.rs"), "```")]

// The layers, lowest first. A module imports only from its own layer and from the layers above it
// in this list, which `.ci/layers` checks. Blank lines keep rustfmt from sorting them.
pub(crate) mod model;

pub(crate) mod api;

pub(crate) mod message;

pub(crate) mod connections;

pub(crate) mod worker;

pub(crate) mod control_plane;

pub(crate) mod acme_client;

pub(crate) mod verifier;

pub use crate::access::auth::claims::TokenClaims;
pub use crate::cluster::records::RecordBatch;
pub use api::domains::{DomainLookup, DomainRecords};
#[doc(inline)]
pub use control_plane::ControlPlane;
pub use message::{DriverRequest, Message, TokenCheck};
#[doc(inline)]
pub use model::config::{ConfigError, NodeConfig, PortRange, Rebalance, Trial};
pub use model::stored_state::{DamagedState, StoredState};
pub use verifier::Verifier;
pub use worker::Worker;
