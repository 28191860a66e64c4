//! Claims, DNS checks and the status of managed domains (`spec/management.md`). The tests play DNS.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::control_plane::snapshot::{Site, rules};
use crate::node::kit::Rig;
use crate::node::kit::admin::response;
use crate::node::management_kit::{UNIX, call, exchange, managed, ok, send};
use pico_core::auth::Grant;
use pico_core::host::{Address, Port};
use pico_core::internal::admin::Caller;
use pico_core::internal::certificates::{AcmeReport, CertificateUpdate, Row};
use pico_core::internal::server::ToControlPlane;
use pico_core::internal::{Principal, Role};
use pico_core::node::{DomainLookup, DomainRecords, DriverRequest, Message};
use pico_core::routing::PublicUrl;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const HOST: &str = "shop.example.org";
const GET: &str = "GET /domains/shop.example.org";
const PUT: &str = "PUT /domains/shop.example.org";
const DELETE: &str = "DELETE /domains/shop.example.org";

/// Returns a node for `*.pico.test` with the tenants `acme` and `bob`.
pub(crate) fn public_node(number: usize) -> Rig {
    let public_url = PublicUrl::parse("https://*.pico.test");
    let mut rig = managed(Rig::numbered(number, 2, |config| {
        config.token_ports = vec![Port::Admin];
        config.public_url = public_url;
    }));
    ok(&mut rig, "PUT /tenants/acme", "");
    ok(&mut rig, "PUT /tenants/bob", "");
    rig
}

pub(crate) fn to(endpoint: &str) -> String {
    json!({ "endpoint": endpoint }).to_string()
}

/// Sends a request that reaches the control plane as a tenant's.
pub(crate) fn call_as(rig: &mut Rig, tenant: &str, line: &str, body: &str) -> (u16, Value) {
    rig.deaf.insert(rig.workers.len());
    let at = send(rig, line, "", body);
    rig.deaf.clear();
    for mut message in std::mem::take(&mut rig.unheard) {
        if let Message::ControlPlane(ToControlPlane::AdminRequest(request)) = &mut message {
            let grant = Grant { name: tenant.into(), issued: UNIX + 10, ..Grant::default() };
            Arc::make_mut(request).caller =
                Caller::Authenticated(Principal::new(Role::Tenant, grant).into());
        }
        rig.write_to(Address::Node, message);
    }
    let result = response(rig, at);
    rig.eof(at);
    result
}

pub(crate) fn lookups(rig: &mut Rig) -> Vec<DomainLookup> {
    let all = rig.sent_to_driver.extract_if(.., |it| matches!(it, DriverRequest::LookUpDomain(_)));
    all.filter_map(|it| if let DriverRequest::LookUpDomain(it) = it { Some(*it) } else { None })
        .collect()
}

/// Answers the lookups that have started, and returns their number.
pub(crate) fn resolve(rig: &mut Rig, answer: &DomainRecords) -> usize {
    let all = lookups(rig);
    for lookup in &all {
        let message = ToControlPlane::DomainLookedUp(lookup.id, answer.clone().into());
        rig.write_to(Address::Node, Message::ControlPlane(message));
    }
    all.len()
}

/// Returns an answer with this address. The cluster has the address 1.
fn address(last: u8) -> DomainRecords {
    let mut records = DomainRecords::default();
    records.addresses.push([192, 0, 2, last].into());
    records.cluster.push([192, 0, 2, 1].into());
    records
}

pub(crate) fn alias(target: &str) -> DomainRecords {
    let mut records = address(1);
    records.cname = Some(target.into());
    records
}

pub(crate) fn failed_lookup() -> DomainRecords {
    let mut records = DomainRecords::default();
    records.has_failed = true;
    records
}

fn routed(rig: &Rig) -> &str {
    rig.node.snapshot().registry.domains.get(HOST).map_or("", |endpoint| endpoint.as_str())
}

#[test]
fn operators_domain_routes_at_once_and_names_its_missing_record() {
    let rig = &mut public_node(0);
    let (status, domain) = call(rig, "PUT /domains/Shop.Example.org.", &to("web"));
    assert_eq!((status, routed(rig), &domain["status"]), (201, "web", &json!("pending")));
    let record = json!({ "name": HOST, "type": "CNAME", "value": "web.pico.test" });
    assert_eq!(domain["missing_records"], json!([record]));
    let apex = ok(&mut public_node(1), "PUT /domains/example.co.uk", &to("web"));
    assert_eq!(apex["missing_records"][1]["type"], "ALIAS");
    assert_eq!(ok(rig, PUT, &domain.to_string())["etag"], domain["etag"]);
    resolve(rig, &address(1));
    assert_eq!(
        ok(rig, "PATCH /domains/shop.example.org?confirm=true", &to("api"))["status"],
        "active"
    );
    for (line, body, status) in [
        (PUT, "{}", 400),
        (PUT, &*to("~tcp~a"), 400),
        ("PATCH /domains/other.org", "{}", 404),
        ("DELETE /domains/other.org", "", 404),
        (DELETE, "", 200),
        (DELETE, "", 200),
        (GET, "", 404),
    ] {
        assert_eq!(call(rig, line, body).0, status, "{line} {body}");
    }
    assert_eq!(ok(rig, PUT, &to("web"))["status"], "pending");
}

#[test]
fn domain_is_not_called_ready_if_no_certificate_file_covers_it() {
    let rig = &mut public_node(0);
    ok(rig, PUT, &to("web"));
    resolve(rig, &address(1));
    for (name, is_ready) in [("*.pico.test", false), ("*.example.org", true)] {
        let file = Row { names: vec![name.into()], ports: vec!["proxy".into()], ..Row::default() };
        let update = ToControlPlane::Certificates(CertificateUpdate::Files(Arc::new(vec![file])));
        rig.write_to(Address::Node, Message::ControlPlane(update));
        let domain = ok(rig, GET, "");
        assert_eq!(domain["status"], "active");
        assert_eq!(domain["message"].as_str().unwrap().contains("ready"), is_ready, "{domain}");
    }
}

#[test]
fn claim_is_proved_only_by_a_record_that_names_an_endpoint_of_its_tenant() {
    let rig = &mut public_node(0);
    let text = |text: &str| {
        let mut records = DomainRecords::default();
        records.txt_records.push(text.into());
        records
    };
    for (answer, expected) in [
        (alias("ACME-web.pico.test"), "acme-api"),
        (address(1), ""),
        (alias("pico.test"), ""),
        (alias("acme2.pico.test"), ""),
        (alias("acme-api.other.test"), ""),
        (text("bob"), ""),
        (text("acme-api"), "acme-api"),
    ] {
        assert_eq!(call_as(rig, "acme", PUT, &to("acme-api")).0, 201);
        assert_eq!(resolve(rig, &answer), 1);
        assert_eq!(routed(rig), expected, "{answer:?}");
        call_as(rig, "acme", DELETE, "");
    }
}

#[test]
fn claim_neither_blocks_nor_replaces_nor_reveals_another_tenants_domain() {
    let (unused, rig) = &mut (public_node(0), public_node(0));
    call_as(rig, "acme", PUT, &to("acme"));
    resolve(rig, &alias("acme.pico.test"));
    for line in [GET, DELETE, "PATCH /domains/shop.example.org", PUT, "GET /domains", DELETE, PUT] {
        let body = if line.starts_with('P') { to("bob") } else { String::new() };
        assert_eq!(call_as(rig, "bob", line, &body), call_as(unused, "bob", line, &body));
    }
    rig.set_clock(UNIX - 10);
    resolve(rig, &alias("bob.pico.test"));
    assert_eq!(call_as(rig, "bob", GET, "").1["status"], "failed");
    assert_eq!(routed(rig), "acme");
    assert_eq!(call(unused, PUT, &to("acme")).0, 201);

    ok(rig, &format!("{PUT}?confirm=true"), &to("bob"));
    assert_eq!((call_as(rig, "acme", GET, "").0, routed(rig)), (404, "bob"));
    for _ in 0..2 {
        assert_eq!((call_as(rig, "bob", DELETE, "").0, routed(rig)), (200, ""));
    }
}

#[test]
fn deletion_for_one_endpoint_spares_the_others() {
    let rig = &mut public_node(0);
    ok(rig, PUT, &to("shop"));
    call_as(rig, "acme", PUT, &to("acme"));
    call_as(rig, "bob", PUT, &to("bob"));
    let strict = send(rig, DELETE, "prefer: handling=strict\r\n", "");
    assert_eq!(response(rig, strict).1["code"], "confirmation_required");

    ok(rig, &format!("{DELETE}?endpoint=acme"), "");
    assert_eq!(call(rig, &format!("{DELETE}?endpoint=acme"), "").0, 404);
    assert_eq!(call_as(rig, "acme", GET, "").0, 404);
    assert_eq!(ok(rig, GET, "")["endpoint"], "shop");

    ok(rig, &format!("{DELETE}?endpoint=shop"), "");
    assert_eq!(call_as(rig, "bob", GET, "").1["verified"], false);
}

#[test]
fn proven_claim_does_not_inherit_a_deleted_domain() {
    let rig = &mut public_node(0);
    ok(rig, PUT, &to("bob"));
    call_as(rig, "acme", PUT, &to("acme"));
    resolve(rig, &alias("acme.pico.test"));
    ok(rig, &format!("{DELETE}?endpoint=bob"), "");
    assert_eq!(routed(rig), "");
}

#[test]
fn concurrent_proof_undoes_no_deletion_or_change() {
    for (line, expected) in [(DELETE, ""), ("DELETE /tenants/acme", ""), (PUT, "acme-new")] {
        let (one, other) = &mut (public_node(0), public_node(1));
        call_as(one, "acme", PUT, &to("acme"));
        exchange(one, other);
        if line == PUT {
            call_as(other, "acme", PUT, &to("acme-new"));
        } else {
            ok(other, line, "");
        }
        one.set_clock(UNIX + 100);
        resolve(one, &alias("acme.pico.test"));
        assert_eq!(routed(one), "acme");
        exchange(one, other);
        assert_eq!([routed(one), routed(other)], [expected; 2], "{line}");
        assert_eq!(call(one, GET, ""), call(other, GET, ""));
    }
}

#[test]
fn tenant_cannot_claim_reserved_names_or_for_other_endpoints() {
    let rig = &mut public_node(0);
    rig.write_to(
        Address::Node,
        Message::ControlPlane(ToControlPlane::Rules(rules(&["*.file.org"], &[]))),
    );
    for name in [
        "pico.test",
        "a.bob.pico.test",
        "a.file.org",
        "192.0.2.1",
        "*.org",
        "*.acme.pico.test",
        "db",
        "a.org,bob",
    ] {
        let line = format!("PUT /domains/{name}");
        assert_eq!(call_as(rig, "acme", &line, &to("acme")).0, 400, "{name}");
    }
    assert_eq!(call_as(rig, "acme", PUT, &to("bob")).0, 403);
}

#[test]
fn claims_are_limited_delay_no_other_tenant_and_vanish_with_their_own() {
    let rig = &mut public_node(0);
    for number in 0..=100 {
        let (status, _) = call_as(rig, "acme", &format!("PUT /domains/n{number}.org"), &to("acme"));
        assert_eq!(status, if number < 100 { 201 } else { 409 });
    }
    let answered = std::iter::repeat_with(|| resolve(rig, &DomainRecords::default()));
    assert_eq!(answered.take_while(|count| *count > 0).sum::<usize>(), 20);
    rig.pass(Duration::from_secs(1));
    assert_eq!(lookups(rig).len(), 2);
    call_as(rig, "bob", PUT, &to("bob"));
    assert_eq!(lookups(rig)[0].host, HOST);

    ok(rig, "DELETE /tenants/acme", "");
    // The deletion voids the tokens that were issued before it.
    rig.set_clock(UNIX + 10);
    ok(rig, "PUT /tenants/acme", "");
    assert_eq!(ok(rig, "GET /domains", "")["domains"].as_array().unwrap().len(), 1);
    assert_eq!(call_as(rig, "acme", "PUT /domains/n0.org", &to("acme")).0, 201);
}

#[test]
fn checks_back_off_until_the_put_is_repeated() {
    let rig = &mut public_node(0);
    let checks = |rig: &mut Rig, seconds| {
        let second = |_| {
            rig.pass(Duration::from_secs(1));
            resolve(rig, &address(2))
        };
        (0..seconds).map(second).sum::<usize>()
    };
    for _ in 0..2 {
        ok(rig, PUT, &to("web"));
        assert_eq!([checks(rig, 10), checks(rig, 590)], [4, 16]);
    }
    ok(rig, DELETE, "");
    assert_eq!(checks(rig, 600), 0);
}

#[test]
fn certificate_is_wanted_from_when_dns_leads_to_the_cluster_until_the_deletion() {
    let rig = public_node(0);
    let grant = rig.grant.clone();
    let site = &mut Site::on(rig, &[]);
    site.rig.grant = grant;
    site.rig.set_clock(UNIX);
    site.settle();
    for (answer, status, wanted) in [
        (address(2), "pending", 0),
        (address(1), "pending", 1),
        (failed_lookup(), "pending", 1),
        (DomainRecords::default(), "failed", 1),
        (address(1), "pending", 1),
    ] {
        ok(&mut site.rig, PUT, &to("web"));
        resolve(&mut site.rig, &answer);
        site.settle();
        assert_eq!(ok(&mut site.rig, GET, "")["status"], status, "{answer:?}");
        assert_eq!(site.wanted().len(), wanted, "{answer:?}");
        // New rules make the ACME client reconsider all names.
        site.send(ToControlPlane::Rules(Arc::default()));
        site.settle();
        assert_eq!(site.wanted().len(), wanted, "{answer:?}");
    }
    for (not_after, status) in [(None, "failed"), (Some(UNIX + 9), "active"), (Some(1), "failed")] {
        let rows = vec![Row { name: HOST.into(), not_after, failures: 1, ..Row::default() }];
        let report = AcmeReport { rows, ..AcmeReport::default() };
        site.send(ToControlPlane::Certificates(CertificateUpdate::Acme(report.into())));
        assert_eq!(ok(&mut site.rig, GET, "")["status"], status);
    }
    for (line, wanted) in [("PUT /rules/web", 0), ("DELETE /rules/web", 1), (DELETE, 0)] {
        ok(&mut site.rig, line, r#"{"passthrough": true}"#);
        site.settle();
        assert_eq!(site.wanted().len(), wanted, "{line}");
    }
}
