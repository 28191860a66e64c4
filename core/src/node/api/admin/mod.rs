//! The admin API: health, readiness, metrics, status and revocation (`spec/admin.md`).
//!
//! A connection finds the route of a request, authorizes the caller and reads the body.
//! The worker answers probes and static pages itself. Any other [`Request`] waits in its
//! [`OpenRequests`] for the control plane, which runs it with [`queries::Queries`] or makes a
//! change.

pub(in crate::node) mod json;
mod open_requests;
pub(in crate::node) mod queries;
mod request;
pub(crate) mod routes;
mod scopes;
mod tenant_rates;

pub(in crate::node) use open_requests::{OpenRequests, RequestOrigin};
pub use request::{Caller, Edit, Operation, Request, RequestId, Response};
pub(in crate::node) use routes::parse_peer_request;
pub(in crate::node) use tenant_rates::TenantRateLimiter;
