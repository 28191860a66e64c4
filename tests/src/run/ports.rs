//! The vendor's customers with public ports, who also ask for ports that are not theirs.
//!
//! Each customer has a new name that starts with `port`, and an endpoint's name shows its tenant.

use super::Run;
use crate::actors::{Answer, Query, Request};
use crate::draw::Draw as _;
use core::ops::RangeInclusive;
use http::Method;
use pico_core::Seed;
use serde_json::{Value, json};

/// The nodes' `proxy.ports`. It is small, so that the sides of a partition collide.
pub(super) const RANGE: RangeInclusive<u16> = 20_000..=20_011;

impl Query {
    /// Returns whether the request concerns a customer with public ports.
    pub fn is_for_ports(&self) -> bool {
        self.path.starts_with("/ports") || self.path.starts_with("/tenants/port")
    }
}

impl Run {
    /// Returns the next request of the vendor for such a customer, or of the customer itself.
    pub(super) fn next_port_change(&self, number: u64) -> Request {
        let mut rng = Seed::from_u64(self.case.seed).fork_at("ports", number).into_rng();
        let request = |method, path: String, body: Value| Request {
            method,
            path,
            body: body.to_string(),
            ..Request::default()
        };
        let is_created =
            |it: &&Query| it.is_for_ports() && matches!(it.answer, Answer::Said(201, _));
        let created: Vec<_> = self.vendor_queries().iter().filter(is_created).collect();
        if let Some(tenant) = created.last().filter(|it| it.body["name"].is_string()) {
            return request(
                Method::POST,
                format!("{}/credentials", tenant.path),
                json!({"scope": "manage"}),
            );
        }
        let credentials: Vec<_> =
            created.iter().filter(|it| it.body["token"].is_string()).collect();
        if credentials.is_empty() || rng.chance(1, 5) {
            return request(Method::PUT, format!("/tenants/port{number}"), json!({"ports": 4}));
        }
        let credential = &rng.pick(&credentials).body;
        let name = credential["tenant"].as_str().unwrap_or_default();
        let port = u64::from(*RANGE.start()) + rng.below(RANGE.count() as u64);
        let protocol = rng.pick(&["tcp", "udp"]);
        let body = json!({"endpoint": format!("{name}-{}", rng.below(3)), "protocols": [protocol]});
        let own = match rng.below(10) {
            0 => return request(Method::DELETE, format!("/tenants/{name}"), json!({})),
            1 | 2 => request(Method::DELETE, format!("/ports/{port}"), json!({})),
            3..=5 => request(Method::PUT, format!("/ports/{port}"), body),
            _ => request(Method::POST, "/ports".into(), body),
        };
        Request { token: credential["token"].as_str().map(String::from), ..own }
    }
}
