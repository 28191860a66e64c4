//! A vendor's backend, which changes tenants and their objects on random nodes during the faults.
//!
//! The backend never grants the same access twice, so any access that returns is an error. The
//! tenant `endpoint` owns the endpoints of the load, and is never changed. The tenants `raceN` are
//! changed on several nodes at once.

use super::{Run, at};
use crate::actors::{Answer, Operator, Query, Request};
use crate::case::Role;
use crate::check::gossipers;
use crate::draw::Draw as _;
use crate::kernel::MachineId;
use core::time::Duration;
use http::Method;
use pico_core::Seed;
use pico_core::gossip::Machine;
use serde_json::json;

impl Run {
    /// Returns the backend's requests so far.
    pub fn vendor_queries(&self) -> &[Query] {
        self.vendor().map_or(&[], |machine| self.world.host::<Operator>(machine).queries())
    }

    /// Sends the backend's next request, if one is due.
    pub(super) fn manage_tenants(&mut self) {
        let (now, number) = (self.world.now(), self.vendor_queries().len() as u64);
        let due =
            self.vendor_queries().last().map_or(at(self.case.warm_up), |it| it.began + INTERVAL);
        if let Some(vendor) = self.vendor().filter(|_| (due..at(self.case.heal)).contains(&now)) {
            let probe =
                self.token_probe().or_else(|| self.repetition()).or_else(|| self.read(number));
            if probe.is_some() || !number.is_multiple_of(RACE_EVERY) || !self.race() {
                let request = probe.unwrap_or_else(|| self.next_change(number));
                self.world.send(vendor, request);
            }
        }
    }

    /// Creates a tenant on several nodes at once or, each second time, makes each node add a key to
    /// its metadata. Returns `false` unless the running nodes know each other.
    pub(super) fn race(&mut self) -> bool {
        let (nodes, queries) = (gossipers::running(self), self.vendor_queries());
        let all: Vec<_> = nodes.iter().filter_map(|it| self.gossip(it)).collect();
        let knows = |one: &Machine, instance_id| {
            one.members().chain([one.me()]).any(|it| it.boot == instance_id)
        };
        let Some(vendor) = self.vendor().filter(|_| {
            queries.iter().any(|it| matches!(it.answer, Answer::Said(200 | 201, _)))
                && all.len() > 1
                && all.iter().all(|one| all.iter().all(|other| knows(one, other.me().boot)))
        }) else {
            return false;
        };
        let created = queries.iter().rfind(|it| it.is_race()).filter(|it| it.method == Method::PUT);
        let (method, path) = match created {
            Some(it) => (Method::PATCH, it.path.clone()),
            None => (Method::PUT, format!("/tenants/race{}", queries.len())),
        };
        let chosen = nodes.iter().cycle().skip(queries.len()).take(nodes.len().min(3));
        for node in chosen.map(|it| it.member.at).collect::<Vec<_>>() {
            let body = json!({"metadata": {format!("{method}{node}"): true}}).to_string();
            let (method, path, to) = (method.clone(), path.clone(), Some(node));
            self.world.send(vendor, Request { method, path, body, to, ..Request::default() });
        }
        true
    }

    /// Makes the backend ask each running node for the usage of the load, and waits for the
    /// responses.
    pub(super) fn request_usage(&mut self) {
        let Some(vendor) = self.vendor() else { return };
        let nodes: Vec<_> = gossipers::running(self).iter().map(|it| it.member.at).collect();
        for node in nodes {
            let path = "/usage?tenant=endpoint&period=month".into();
            self.world.send(vendor, Request { path, to: Some(node), ..Request::default() });
        }
        self.advance(Duration::from_secs(40));
    }

    fn vendor(&self) -> Option<MachineId> {
        self.instances.of(Role::Operator).next()?.machines.get(1).copied()
    }

    /// Returns a request that presents the token of the credential that was just created or deleted.
    fn token_probe(&self) -> Option<Request> {
        let last = self.vendor_queries().last()?;
        self.vendor_queries().iter().find_map(|created| {
            let path = format!("{}/{}", created.path, created.body["id"].as_str()?);
            let token = Some(created.body["token"].as_str()?.into());
            let is_due = created == last || last.method == Method::DELETE && last.path == path;
            is_due.then(|| Request { path, token, ..Request::default() })
        })
    }

    /// Returns the repetition of a recent deletion that has had a warning, at the same node.
    fn repetition(&self) -> Option<Request> {
        let queries = self.vendor_queries();
        let is_due = |deletion: &&Query| {
            let is_same = |it: &&Query| it.method == Method::DELETE && it.path == deletion.path;
            deletion.method == Method::DELETE
                && deletion.is_uncertain()
                && !deletion.is_for_ports()
                && queries.iter().filter(is_same).count() == 1
        };
        let Query { path, to, .. } = queries.iter().rev().take(12).find(is_due)?;
        let method = Method::DELETE;
        Some(Request { method, path: path.clone(), to: Some(*to), ..Request::default() })
    }

    /// Returns the search for a rule that is never deleted, if a read is due.
    fn read(&self, number: u64) -> Option<Request> {
        let is_kept = |it: &&Query| {
            it.path.starts_with("/rules/kept") && matches!(it.answer, Answer::Said(201, _))
        };
        let is_old = |it: &&Query| it.began + READ_DELAY <= self.world.now();
        let rule = self.vendor_queries().iter().filter(is_kept).rfind(is_old)?;
        let path = rule.path.replace("/rules/", "/rules?prefix=");
        (number % 4 == 1).then(|| Request { path, ..Request::default() })
    }

    fn next_change(&self, number: u64) -> Request {
        let mut rng = Seed::from_u64(self.case.seed).fork_at("vendor", number).into_rng();
        let request = |method, path: &str, body: serde_json::Value| Request {
            method,
            path: path.into(),
            body: body.to_string(),
            ..Request::default()
        };
        let is_created = |it: &&Query| {
            matches!(it.answer, Answer::Said(200 | 201, _))
                && matches!(it.method, Method::PUT | Method::POST)
                && it.path != "/restore"
                && !it.is_race()
                && !it.is_for_ports()
        };
        let created: Vec<_> = self.vendor_queries().iter().filter(is_created).collect();
        // Later reads need rules that were created throughout the faults.
        if !created.is_empty() && number % KEPT_RULE_EVERY == KEPT_RULE_EVERY / 2 {
            return request(Method::PUT, &format!("/rules/kept-{number}"), json!({"paths": "/"}));
        }
        if self.case.shape.public_ports && !created.is_empty() && !number.is_multiple_of(3) {
            return self.next_port_change(number);
        }
        // Recent objects are changed most, so that changes on both sides of a partition meet.
        let recent = created.get(1..).and_then(|all| all.rchunks(6).next());
        let (tenant, none) = (format!("t{}", rng.below(2)), json!({}));
        let Some(Query { path, body, .. }) =
            recent.filter(|_| rng.chance(3, 5)).map(|it| *rng.pick(it))
        else {
            let (method, path, body) = match rng.below(8) {
                // The agents of the load already use the tenant's names.
                _ if created.is_empty() => {
                    (Method::PUT, "/tenants/endpoint".into(), json!({"adopt": true}))
                }
                0 | 1 => (
                    Method::POST,
                    format!("/tenants/{tenant}/credentials"),
                    json!({"scope": "manage"}),
                ),
                2 => (
                    Method::PUT,
                    format!("/rules/{tenant}-{number}"),
                    json!({"users": ["a:1", "b:2"]}),
                ),
                3 => (Method::PUT, format!("/rules/kept-{number}"), json!({"paths": "/"})),
                4 if !self.case.shape.acme => (
                    Method::PUT,
                    format!(
                        "/domains/{}d{number}.example.org",
                        ["", "*."][usize::from(number % 4 == 1)]
                    ),
                    json!({"endpoint": tenant}),
                ),
                5 => (Method::POST, "/backup".into(), none),
                _ => {
                    (Method::PUT, format!("/tenants/{tenant}"), json!({"metadata": {"n": number}}))
                }
            };
            return request(method, &path, body);
        };
        let choice = rng.below(4);
        if let Some(id) = body["id"].as_str() {
            let (path, token) = (format!("{path}/{id}"), body["token"].as_str().map(String::from));
            return match choice {
                0 | 1 => request(Method::DELETE, &path, none),
                2 => request(Method::PATCH, &path, json!({"description": number.to_string()})),
                _ => Request { path, token, ..Request::default() },
            };
        }
        match (path.split('/').nth(1).unwrap_or_default(), choice) {
            _ if path == "/tenants/endpoint" => request(Method::PUT, path, none),
            ("backup", _) => request(Method::POST, "/restore", body.clone()),
            ("domains", _) | ("tenants", 0) => request(Method::DELETE, path, none),
            ("tenants", 1) if path.ends_with("t1") => {
                request(Method::PATCH, path, json!({"suspended": true}))
            }
            ("tenants", _) => request(Method::PATCH, path, json!({"limits": {"tunnels": number}})),
            (_, 0) => request(Method::PATCH, path, json!({"users": ["a"]})),
            _ => request(Method::PATCH, path, json!({"paths": ["/", format!("/{number}")]})),
        }
    }
}

/// The minimum interval between two requests.
const INTERVAL: Duration = Duration::from_millis(400);
/// The age from which the backend reads a rule. A read may lack a younger one without a warning.
const READ_DELAY: Duration = Duration::from_secs(21);
/// The number of requests after which the backend creates another rule that it never deletes.
const KEPT_RULE_EVERY: u64 = 14;
/// The number of requests after which the backend starts another race.
const RACE_EVERY: u64 = 12;
