//! How the control plane publishes its configuration, and what the ACME client makes of it.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::control_plane::revocations::{response, send};
use crate::node::kit::Rig;
use pico_core::endpoints::Rules;
use pico_core::host::{Address, Port};
use pico_core::internal::acme::{self, ChallengeType, Input, Manager};
use pico_core::internal::certificates::{
    AcmeClient, Action, CertificateUpdate, NamePolicy, Row, ToAcme,
};
use pico_core::internal::server::ToControlPlane;
use pico_core::node::{DriverRequest, Message};
use pico_core::routing::Hosts;
use pico_core::{Seed, UnixTime};
use pico_laws::laws::passwords::{ANN, rule};
use pico_sim::acme::FakeCrypto;
use std::sync::Arc;

/// A node together with its ACME client.
pub(crate) struct Site {
    pub(crate) rig: Rig,
    client: AcmeClient,
    skipped: Vec<String>,
    requests: usize,
}

impl Site {
    fn new(domains: &[&str]) -> Self {
        Self::on(Rig::new(1), domains)
    }

    pub(crate) fn on(rig: Rig, domains: &[&str]) -> Self {
        let rig = rig.reconfigured(|node| node.acme = true);
        let options = acme::Options::new("https://ca.example.org/dir".into(), "pico".into());
        let manager = Manager::new(
            options,
            Box::new(FakeCrypto(Seed::from_u64(1).into_rng())),
            &Seed::from_u64(1),
        );
        let names = NamePolicy {
            domains: domains.iter().map(|name| (*name).into()).collect(),
            has_public_ca: true,
            has_http_port: true,
            dns_challenge_type: Some(ChallengeType::Dns01),
            name_server: None,
        };
        let time = (rig.now, UnixTime::from_unix(1_800_000_000));
        let client = AcmeClient::new(
            time,
            manager,
            names,
            vec!["proxy".into()],
            rig.node.snapshot(),
            rig.node.records(),
        );
        Self { rig, client, skipped: Vec::new(), requests: 0 }
    }

    pub(crate) fn send(&mut self, message: ToControlPlane) {
        self.rig.write_to(Address::Node, Message::ControlPlane(message));
    }

    /// Performs the client's actions.
    fn poll(&mut self) {
        while let Some(action) = self.client.poll() {
            if let Action::ToControlPlane(update) = action {
                self.send(ToControlPlane::Certificates(update));
            } else if let Action::HostSkipped(host) = action {
                self.skipped.push(host);
            } else if let Action::Request(..) = action {
                self.requests += 1;
            }
        }
    }

    /// Delivers the control plane's messages that `is_due` selects.
    fn deliver(&mut self, is_due: impl Fn(&ToAcme) -> bool) {
        let due =
            |it: &mut DriverRequest| matches!(it, DriverRequest::Acme(message) if is_due(message));
        for message in self.rig.sent_to_driver.extract_if(.., due) {
            let DriverRequest::Acme(message) = message else { unreachable!() };
            self.client.receive(self.rig.now, message);
        }
        self.client.tick(self.rig.now);
    }

    pub(crate) fn settle(&mut self) {
        self.poll();
        while self.rig.sent_to_driver.iter().any(|it| matches!(it, DriverRequest::Acme(_))) {
            self.deliver(|_| true);
            self.poll();
        }
    }

    pub(crate) fn wanted(&self) -> Vec<(String, ChallengeType)> {
        self.client.manager().status().into_iter().map(|it| (it.name, it.method)).collect()
    }
}

/// Returns rules with these custom domains, without and with TLS passthrough.
pub(crate) fn rules(terminated: &[&str], passed_through: &[&str]) -> Arc<Rules> {
    let mut hosts = Hosts::default();
    for (names, endpoint) in [(terminated, "web"), (passed_through, "db")] {
        for name in names {
            hosts.add(name, &endpoint.parse().unwrap()).unwrap();
        }
    }
    let mut db = rule("db", ANN);
    db.passthrough = true;
    Arc::new(Rules::new(vec![rule("web", ANN), db], hosts))
}

#[test]
fn new_rules_reach_the_preface_and_the_acme_client_in_one_snapshot() {
    let mut site = Site::new(&[]);
    site.rig.sent_to_driver.clear();
    let new = rules(&["shop.example.org"], &[]);
    site.send(ToControlPlane::Rules(new));
    let [DriverRequest::PassthroughRules(preface), DriverRequest::Acme(ToAcme::Snapshot(acme))] =
        &site.rig.sent_to_driver[..]
    else {
        panic!("{:?}", site.rig.sent_to_driver)
    };
    assert!(Arc::ptr_eq(preface, acme));
    assert!(preface.rules.of(&"web".parse().unwrap()).is_some());
}

#[test]
fn custom_domains_get_certificates_unless_covered_passed_through_or_private() {
    let mut site = Site::new(&["*.example.com"]);
    let hosts = ["a.example.com", "own.example.org", "shop.example.org", "shop.internal"];
    let new = rules(&hosts, &["db.example.org"]);
    site.send(ToControlPlane::Rules(Arc::clone(&new)));
    site.settle();
    let names = |site: &Site| site.wanted().into_iter().map(|it| it.0).collect::<Vec<_>>();
    assert_eq!(names(&site), ["*.example.com", "own.example.org", "shop.example.org"]);

    // Only a file of the proxy port makes a certificate unnecessary.
    let file = |port: &str, name: &str| Row {
        names: vec![name.into()],
        ports: vec![port.into()],
        ..Row::default()
    };
    let files = vec![file("proxy", "own.example.org"), file("admin", "shop.example.org")];
    site.send(ToControlPlane::Certificates(CertificateUpdate::Files(Arc::new(files))));
    site.settle();
    let expected =
        [("*.example.com", ChallengeType::Dns01), ("shop.example.org", ChallengeType::Http01)];
    assert_eq!(site.wanted(), expected.map(|(name, method)| (name.to_owned(), method)));
    assert_eq!(site.skipped, ["shop.internal"], "a skipped host is reported once");
}

#[test]
fn acme_client_contacts_the_ca_only_after_the_workers_have_its_challenges() {
    let mut site = Site::new(&["example.com"]);
    for seconds in 0..60 {
        site.rig.pass(std::time::Duration::from_secs(1));
        site.client
            .handle(site.rig.now, Input::UnixTime(UnixTime::from_unix(1_800_000_001 + seconds)));
        site.poll();
        site.deliver(|message| !matches!(message, ToAcme::Snapshot(_)));
    }
    assert_eq!(site.requests, 0);
    site.settle();
    assert_eq!(site.requests, 1);
}

#[test]
fn flush_reports_the_result_of_the_write_to_disk() {
    let mut site = Site::on(Rig::new(1).with_storage(), &[]);
    let write =
        CertificateUpdate::Write("key".into(), Some("1".into()), UnixTime::from_unix(1 << 32));
    site.send(ToControlPlane::Certificates(write));
    for (id, success) in [(1, false), (2, true)] {
        site.rig.sent_to_driver.clear();
        site.send(ToControlPlane::Certificates(CertificateUpdate::Flush(id)));
        assert!(site.rig.sent_to_driver.is_empty());
        site.send(ToControlPlane::Stored(success));
        let [DriverRequest::Acme(ToAcme::Flushed(found, result))] = site.rig.sent_to_driver[..]
        else {
            panic!("{:?}", site.rig.sent_to_driver)
        };
        assert_eq!((found, result), (id, success));
    }
}

#[test]
fn renewal_is_accepted_only_for_automatic_certificates_and_appears_in_the_status() {
    let mut site = Site::on(
        Rig::with(1, |config| config.token_ports = vec![Port::Admin]),
        &["*.example.com", "example.com"],
    );
    site.settle();
    let mut call = |request: &str| {
        let operator = send(&mut site.rig, request);
        site.settle();
        response(&mut site.rig, operator)
    };
    for (query, status) in [
        ("", 400),
        ("name=a/b", 400),
        ("name=example.com&x=1", 400),
        ("name=a.example.com", 404),
        ("name=Example.com.", 200),
    ] {
        assert_eq!(call(&format!("POST /certificates/renew?{query}")).0, status, "{query}");
    }
    let (_, page) = call("GET /status/certificates?name=example.com");
    assert_eq!(page["certificates"][0]["renewal"], "requested", "{page}");
}
