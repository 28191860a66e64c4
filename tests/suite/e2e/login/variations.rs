//! The ways in which providers differ, and the explanations of failed logins.

use super::provider::ClientAuth;
use super::visitor::Visitor;
use super::{Rig, SHOP, identity, logs, received};
use pico_support::e2e::{Agent, Runtime};
use serde_json::json;

pico_support::once!(
    node_finds_the_client_authentication_that_the_provider_accepts,
    operator_can_trust_unverified_addresses,
    groups_can_be_nested_or_an_object_and_their_loss_is_reported,
    userinfo_can_be_signed_and_its_failure_does_not_last,
    scopes_can_be_replaced_and_refusals_are_logged,
    denial_names_the_account_its_address_and_its_groups,
    github_admits_by_any_verified_address_and_without_forbidden_lists,
);

const INCOMPLETE: &str = "x-forwarded-groups-incomplete";

fn node_finds_the_client_authentication_that_the_provider_accepts(on: &'static Runtime) {
    let rig = Rig::new(on);
    let node = rig.discovered_node(&[]);
    let _agent = rig.agent(&node, "shop");
    for method in [ClientAuth::Form, ClientAuth::UnencodedBasic, ClientAuth::Basic] {
        rig.provider.state().client_auth = method;
        assert_eq!(rig.log_in(&node).status, 200, "{method:?}");
    }
}

fn operator_can_trust_unverified_addresses(on: &'static Runtime) {
    let rig = Rig::new(on);
    let node = rig.discovered_node(&["--login.trust-email=true"]);
    let _agent = rig.agent(&node, "shop");
    for status in [None, Some(false)] {
        rig.provider.state().claims = json!({"email_verified": status});
        assert_eq!(identity(&rig.log_in(&node))[1], "ann@example.com");
    }
    rig.provider.state().claims = json!({"email_verified": null, "xms_edov": false, "groups": []});
    assert_eq!(rig.log_in(&node).status, 403);
}

fn groups_can_be_nested_or_an_object_and_their_loss_is_reported(on: &'static Runtime) {
    let rig = Rig::new(on);
    let mut node = rig.discovered_node(&["--login.groups-claim=a.test.roles"]);
    let _agent = rig.agent(&node, "shop");
    let many: Vec<_> = (0..41).map(|it| format!("{it:036}")).chain(["admins".into()]).collect();
    for (claims, expected) in [
        (json!({"a": {"test": {"roles": ["x", 7]}}}), ["x,7", ""]),
        (json!({"a.test": {"roles": {"x": {}, "y": false, "z": [], "n": 0}}}), ["x", ""]),
        (json!({"a.test.roles": [{"id": 1}]}), ["", ""]),
        (json!({"a.test.roles": many}), ["admins", "true"]),
    ] {
        rig.provider.state().claims = claims;
        let seen = rig.log_in(&node);
        assert_eq!(["x-forwarded-groups", INCOMPLETE].map(|it| received(&seen, it)), expected);
    }
    logs(&mut node, "cannot read groups");
    logs(&mut node, "groups do not fit into the session");
}

fn userinfo_can_be_signed_and_its_failure_does_not_last(on: &'static Runtime) {
    let rig = Rig::new(on);
    let node = rig.discovered_node(&[]);
    let _agent = rig.agent(&node, "shop");
    rig.provider.state().claims = json!({"groups": null});
    assert_eq!(received(&rig.log_in(&node), INCOMPLETE), "true");

    rig.provider.state().claims = json!({"groups": null, "email": "bob@other.test"});
    let mut bob = Visitor::default();
    assert_eq!(bob.log_in(&[&node], &rig.provider, SHOP).status, 403);
    let signed = rig.provider.state().signer.sign(json!({"sub": "u-1", "groups": ["admins"]}));
    rig.provider.state().resources.insert("/userinfo".into(), json!(signed));
    rig.provider.state().statuses = vec![502];
    assert_eq!(identity(&bob.log_in(&[&node], &rig.provider, SHOP))[2], "admins");
}

fn scopes_can_be_replaced_and_refusals_are_logged(on: &'static Runtime) {
    let rig = Rig::new(on);
    let mut node = rig.discovered_node(&["--login.base-scopes=email", "--login.scopes=groups"]);
    let url = Visitor::default().start(&node, SHOP);
    assert!(url.contains("&scope=openid%20email%20groups&"), "{url}");
    let state = url.split('&').find(|it| it.starts_with("state=")).expect("the URL has a state");
    let error = "error=invalid_request&error_description=unknown+scope";
    let page = Visitor::default()
        .get(&node, &format!("https://pico.test/pico/v1/login/callback?{error}&{state}"));
    assert!(page.status == 403 && !page.text().contains("unknown"), "{page:?}");
    logs(&mut node, "unknown scope");
}

fn denial_names_the_account_its_address_and_its_groups(on: &'static Runtime) {
    let rig = Rig::new(on);
    let mut node = rig.discovered_node(&[]);
    let allow = ["--allow", "group:sales"];
    let _agent = Agent::with(on, node.upstream, "shop", &rig.service.target(), &allow);
    for (group, entry) in [("/admins", "group:admins"), ("acme/ops", "group:sales")] {
        rig.provider.state().claims =
            json!({"email_verified": false, "preferred_username": "annie", "groups": [group]});
        let page = rig.log_in(&node);
        let explains =
            |text: &str| ["annie", "ann@example.com", group].iter().all(|it| text.contains(it));
        assert!(page.status == 403 && explains(&page.text()), "{page:?}");
        assert!(!page.text().contains(entry), "{page:?}");
        node.process.wait_for(entry, |line| (explains(line) && line.contains(entry)).then_some(()));
    }
}

fn github_admits_by_any_verified_address_and_without_forbidden_lists(on: &'static Runtime) {
    let rig = Rig::new(on);
    let node = rig.discovered_node(&["--login.protocol=github"]);
    let allow = ["--allow", "*@example.com"];
    let _agents = [
        rig.agent(&node, "shop"),
        Agent::with(on, node.upstream, "open", &rig.service.target(), &allow),
    ];
    let log_in = |url, is_verified: bool| {
        let emails = json!([
            {"email": "ann@example.com", "primary": false, "verified": is_verified},
            {"email": "ann@home.test", "primary": true, "verified": true},
        ]);
        rig.provider.state().resources.extend([
            ("/api/v3/user".into(), json!({"id": 1, "login": "Ann"})),
            ("/api/v3/user/emails?per_page=100&page=1".into(), emails),
        ]);
        rig.provider.state().statuses = vec![403, 403, 200, 200];
        Visitor::default().log_in(&[&node], &rig.provider, url)
    };
    for url in [SHOP, "https://open.pico.test/head"] {
        assert_eq!(log_in(url, false).status, 403);
        let seen = log_in(url, true);
        assert_eq!(identity(&seen), ["1", "ann@example.com", ""]);
        assert_eq!(received(&seen, INCOMPLETE), "true");
    }
}
