//! Revocations of credentials and of their descendants (`spec/management.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::api::credentials::{
    ALL, SECOND, call_as, create, create_as, is_open, node, online, register, sign,
};
use crate::node::deployment::Deployment;
use crate::node::kit::Rig;
use crate::node::kit::admin::response;
use crate::node::management_kit::{UNIX, backup, call, ok, restore, send};
use pico_core::auth::TokenName;
use pico_core::host::Address;

#[test]
fn revocations_apply_to_credentials() {
    for (query, expected) in [
        ("token=ID", 401),
        ("subject=acme", 401),
        ("subject=acme&issuer=-", 401),
        ("endpoint=acme", 403),
    ] {
        let rig = &mut node(0, &ALL);
        let (token, path) = create(rig, "");
        let mut agent = online(rig, "acme", &token);
        sign(rig, &["acme-*"], UNIX);
        rig.grant.as_mut().unwrap().name = "acme".into();
        let _invited = online(rig, "acme-old", "signed");
        let query = query.replace("ID", path.rsplit('/').next().unwrap());
        ok(rig, &format!("POST /revocations?{query}"), "");
        assert!(!is_open(rig, &mut agent));
        assert_eq!(register(rig, "acme", &token), expected);
        let listed = &ok(rig, "GET /tenants/acme/credentials", "")["credentials"][0];
        assert_eq!(listed["revoked"], expected == 401);
        assert!(listed["warnings"].to_string().contains("is revoked"), "{listed}");
        let is_revoked =
            |rig: &mut Rig| ok(rig, "GET /tenants/acme", "")["warning_codes"][0] == "revoked";
        assert_eq!(is_revoked(rig), expected == 401);
        if query.starts_with("token=") {
            create(rig, "");
            assert!(!is_revoked(rig));
        }
    }
}

/// Returns the token and the path of a credential that the holder of `parent` creates.
fn create_child(rig: &mut Rig, parent: &str) -> (String, String) {
    let (_, new) = call_as(rig, parent, "POST /tenants/acme/credentials", r#"{"scope": "manage"}"#);
    let path = format!("/tenants/acme/credentials/{}", new["id"].as_str().unwrap());
    (new["token"].as_str().unwrap().into(), path)
}

#[test]
fn revoking_a_credential_that_cannot_create_others_revokes_nothing_else() {
    let rig = &mut node(0, &ALL);
    let (first, first_path) = create(rig, r#"{"scope": "manage"}"#);
    let (_, job) = call_as(rig, &first, "POST /tenants/acme/credentials", "{}");
    let (second, second_path) = create_child(rig, &first);
    let (third, _) = create_child(rig, &second);
    for path in [first_path, second_path] {
        ok(rig, &format!("DELETE {path}"), "");
    }
    ok(rig, &format!("POST /revocations?token={}", job["id"].as_str().unwrap()), "");
    assert_eq!(register(rig, "acme", &third), 101);
}

#[test]
fn revoking_a_credential_revokes_its_descendants_even_if_their_creators_are_deleted() {
    for issuer in ["", "&issuer=pico-credential"] {
        for deletes in 0..8 {
            let rig = &mut node(0, &ALL);
            let (invite, invite_path) = create(rig, r#"{"scope": "manage"}"#);
            let (other_invite, _) = create(rig, r#"{"scope": "manage"}"#);
            rig.set_clock(UNIX + 1);
            let (stolen, stolen_path) = create_child(rig, &invite);
            rig.set_clock(UNIX + 2);
            let (sibling, _) = create_child(rig, &invite);
            let (child, child_path) = create_child(rig, &stolen);
            let (grandchild, _) = create_child(rig, &child);
            let mut agent = online(rig, "acme", &grandchild);
            for (bit, path) in [(1, &invite_path), (2, &stolen_path), (4, &child_path)] {
                if deletes & bit != 0 {
                    ok(rig, &format!("DELETE {path}"), "");
                }
            }
            assert!(is_open(rig, &mut agent));
            let id = stolen_path.rsplit('/').next().unwrap();
            let receipt = ok(rig, &format!("POST /revocations?token={id}{issuer}"), "");
            assert!(receipt["warning_codes"].to_string().contains("credentials_revoked"));
            assert!(!is_open(rig, &mut agent), "{deletes}");
            let statuses = [&stolen, &child, &grandchild, &sibling, &other_invite]
                .map(|token| register(rig, "acme", token));
            assert_eq!(statuses, [401, 401, 401, 101, 101], "{deletes}");
        }
    }
}

#[test]
fn revoking_an_invite_revokes_the_credentials_that_its_admin_token_has_created() {
    let rig = &mut node(0, &ALL);
    let (_, path) = create(rig, r#"{"scope": "manage"}"#);
    let id = path.rsplit('/').next().unwrap();
    let [created, unrelated] = [id, "other"].map(|token_id| {
        rig.grant.as_mut().unwrap().id = Some(TokenName::new(token_id));
        create_child(rig, &format!("admin-{token_id}")).0
    });
    let (grandchild, _) = create_child(rig, &created);
    ok(rig, &format!("POST /revocations?token={id}"), "");
    let statuses = [&created, &grandchild, &unrelated].map(|token| register(rig, "acme", token));
    assert_eq!(statuses, [401, 401, 101]);
}

#[test]
fn revocation_covers_a_credential_from_a_clock_that_was_ahead() {
    for (query, expected) in [("subject=acme", 401), ("endpoint=acme", 403)] {
        for ahead in [30, 86_400] {
            let rig = &mut node(0, &ALL);
            rig.set_clock(UNIX + ahead);
            let (token, _) = create(rig, "");
            rig.set_clock(UNIX);
            ok(rig, &format!("POST /revocations?{query}"), "");
            for now in [UNIX + 1, UNIX + ahead + 100] {
                rig.set_clock(now);
                assert_eq!(register(rig, "acme", &token), expected, "{query} {ahead} {now}");
            }
            let (later, _) = create(rig, "");
            assert_eq!(register(rig, "acme", &later), 101);
        }
    }
}

#[test]
fn only_a_temporary_revocation_lapses_and_a_corrected_clock_restores_it() {
    for (lasts, afterwards) in [("&lasts=60", 101), ("", 401)] {
        let rig = &mut node(0, &ALL);
        let (token, path) = create(rig, "");
        ok(rig, &format!("POST /revocations?subject=acme{lasts}"), "");
        for (now, expected) in [(UNIX + 20 * 366 * 86_400, afterwards), (UNIX + 1, 401)] {
            rig.set_clock(now);
            assert_eq!(register(rig, "acme", &token), expected, "{lasts} {now}");
            assert_eq!(ok(rig, &format!("GET {path}"), "")["revoked"], expected == 401);
        }
    }
}

#[test]
fn revocation_that_evidently_misses_its_target_is_refused() {
    let rig = &mut node(0, &ALL);
    let (_, path) = create(rig, "");
    let id = format!("token=%20{}", path.rsplit('/').next().unwrap().to_uppercase());
    for query in [
        "subject=Acme",
        "subject=acme%20",
        "subject=*@example.com",
        "subject=group:sales",
        "subject=user:1234",
        "subject=ann@example.com,bob@example.com",
        "subject=Ann%20%3Cann@example.com%3E",
        "subject=mailto:ann@example.com",
        "subject=%E2%80%9Cann@example.com%E2%80%9D",
        &id,
        &format!("subject={}", path.rsplit('/').next().unwrap()),
    ] {
        assert_eq!(call(rig, &format!("POST /revocations?{query}"), "").0, 400, "{query}");
        ok(rig, &format!("POST /revocations?{query}&issuer=a"), "");
    }
    for subject in ["Bob", "Ann%20Lee", "system:serviceaccount:ci:acme", "Ann@Example.com"] {
        ok(rig, &format!("POST /revocations?subject={subject}"), "");
    }
}

#[test]
fn revocation_covers_credentials_that_a_tenant_creates_during_a_partition() {
    for (query, expected) in [("subject=acme", 401), ("endpoint=acme", 403)] {
        let first = &mut node(0, &ALL);
        let second = &mut node(1, &ALL);
        let (mut token, _) = create(first, r#"{"scope": "manage"}"#);
        ok(second, &format!("POST /revocations?{query}"), "");
        first.set_clock(UNIX + 100);
        second.set_clock(UNIX + 100);
        for _ in 0..2 {
            let at = create_as(first, &token, r#"{"scope": "manage"}"#);
            token = response(first, at).1["token"].as_str().unwrap().into();
        }
        let (invited, _) = create(first, "");
        restore(second, &backup(first));
        assert_eq!(register(second, "acme", &token), expected);
        assert_eq!(register(second, "acme", &invited), 101);
    }
}

#[test]
fn queued_request_of_a_revoked_credential_creates_no_other() {
    let rig = &mut node(0, &ALL);
    let (token, path) = create(rig, r#"{"scope": "manage"}"#);
    rig.deaf.insert(rig.workers.len());
    create_as(rig, &token, "{}");
    rig.deaf.clear();
    let queued = std::mem::take(&mut rig.unheard);
    ok(rig, &format!("POST /revocations?token={}", path.rsplit('/').next().unwrap()), "");
    for message in queued {
        rig.write_to(Address::Node, message);
    }
    let list = ok(rig, "GET /tenants/acme/credentials", "");
    assert_eq!(list["credentials"].as_array().unwrap().len(), 1, "{list}");
}

#[test]
fn revocation_covers_a_credential_that_another_node_is_creating() {
    let mut site = Deployment::new(2);
    site.ok("PUT /tenants/acme", "{}");
    let stolen = site.ok("POST /tenants/acme/credentials", r#"{"scope": "manage"}"#);
    let revocation = format!("POST /revocations?token={}", stolen["id"].as_str().unwrap());
    // The revocation cannot overtake the creation.
    site.cluster.mute.insert(0);
    let thief = create_as(&mut site.cluster.nodes[0], stolen["token"].as_str().unwrap(), "{}");
    send(&mut site.cluster.nodes[1], &revocation, "", "");
    site.pass(SECOND * 5);
    let (_, child) = response(&mut site.cluster.nodes[0], thief);
    let line = format!("GET /tenants/acme/credentials/{}", child["id"].as_str().unwrap());
    assert_eq!(site.cluster.request(1, &line).1["revoked"], true);
}
