//! The steps from the first request to the session cookie.

use super::kit::{APP, BINDING, CUSTOM, NAVIGATE, SECRET, SESSION, WIKI, World};
use super::kit::{ann, rules, settings_with, user};
use pico_core::internal::login::{Failure, Identity, Keys};
use pico_core::internal::server::ToControlPlane;
use pico_core::log_event::LogEvent;
use pico_core::node::DriverRequest;
use pico_core::routing::PublicUrl;
use std::sync::Arc;

#[test]
fn login_crosses_nodes_and_returns_to_the_target_on_a_public_host_and_a_custom_domain() {
    let mut world = World::new();
    for host in [APP, CUSTOM] {
        let url = format!("https://{host}/a%20b?c=d&e");
        let start = world.navigate(&url);
        let found = ["redirect_uri", "scope", "code_challenge_method", "prompt"]
            .map(|name| start.parameter(name));
        assert_eq!(
            found,
            ["https://example.com/pico/v1/login/callback", "openid%20email", "S256", ""]
        );
        let end = world.finish(&start, &user("ann@example.com", &["a,b", "Sales Ü"]));
        assert_eq!(end.location(), url);
        for _ in 0..2 {
            let call = world.call(&format!("GET {url}"), NAVIGATE);
            let found = ["user", "email", "groups"].map(|it| call.values(it).join("|"));
            assert_eq!(found, ["id-ann", "ann@example.com", "a%2Cb,Sales %C3%9C"]);
            world.cluster.respond(call.agent, call.stream, &[], true);
            let log = format!("{:?}", world.cluster.nodes[call.conn.0].log_events.last());
            assert!(log.contains("ann@example.com") && log.contains("/a%20b"), "{log}");
        }
    }
    let log_events: Vec<&LogEvent> =
        world.cluster.nodes.iter().flat_map(|node| &node.log_events).collect();
    assert!(
        !["ticket=", "code=", "state="].iter().any(|it| format!("{log_events:?}").contains(it))
    );
    world.cluster.rest();
}

#[test]
fn login_and_session_survive_a_restart_of_all_nodes() {
    let mut world = World::new();
    let start = world.navigate("https://app.example.com/");
    let restart = |old: World| {
        let mut new = World::new();
        new.jar = old.jar;
        new
    };
    world = restart(world);
    world.finish(&start, &ann());
    restart(world).call("GET https://app.example.com/", "");
}

#[test]
fn cookies_are_host_only_lax_and_hidden_from_scripts() {
    let mut world = World::new();
    let start = world.navigate("https://app.example.com/");
    let end = world.finish(&start, &ann());
    for (response, name, seconds) in [(start, BINDING, 7_200), (end, SESSION, 100)] {
        let value = world.cookie(APP, name);
        let line =
            format!("{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax; Secure");
        assert_eq!(response.all("set-cookie"), [line]);
    }
}

#[test]
fn plain_http_uses_cookies_that_browsers_accept_and_keeps_the_public_port() {
    let mut world =
        World::with(|config| config.public_url = PublicUrl::parse("http://*.example.com:8001"));
    let end = world.log_in("app.example.com:8001", &ann());
    assert_eq!(end.location(), "http://app.example.com:8001/");
    let line = end.all("set-cookie")[0];
    assert!(line.starts_with("pico-session=") && !line.contains("Secure"), "{line}");
    let origin = "Origin: http://app.example.com:8001\r\n";
    assert!(world.call("GET http://app.example.com:8001/", origin).values("cookie").is_empty());
}

#[test]
fn only_navigations_that_can_be_repeated_are_redirected() {
    let mut world = World::new();
    for (method, headers, status) in [
        ("GET", NAVIGATE, 302),
        ("GET", "Accept: text/html\r\nUpgrade-Insecure-Requests: 1\r\n", 302),
        ("POST", NAVIGATE, 401),
        ("GET", "", 401),
        ("GET", "Accept: text/html\r\nSec-Fetch-Mode: cors\r\n", 401),
        ("GET", "Accept: text/event-stream\r\n", 401),
        ("GET", "Connection: upgrade\r\nUpgrade: websocket\r\n", 401),
    ] {
        let response = world.ask(&format!("{method} https://{APP}/"), headers);
        assert_eq!(response.status(), status, "{method} {headers}");
        assert_eq!(response.all("set-cookie").len(), usize::from(status == 302));
    }
}

#[test]
fn tabs_share_one_binding_cookie_and_finish_in_any_order() {
    let mut world = World::new();
    let urls: Vec<_> = (0..20).map(|tab| format!("https://{APP}/{tab}")).collect();
    let starts: Vec<_> = urls.iter().map(|url| world.navigate(url)).collect();
    assert_eq!(world.jar.len(), 1);
    assert_ne!(starts[0].parameter("nonce"), starts[2].parameter("nonce"));
    for tab in [19, 0, 7] {
        let end = world.finish(&starts[tab], &ann());
        assert_eq!((end.location(), end.all("set-cookie").len()), (&*urls[tab], 1));
    }
    assert_eq!(world.jar.len(), 2);
}

#[test]
fn ticket_needs_the_binding_of_the_browser_that_started_the_login() {
    let mut world = World::new();
    let start = world.navigate("https://app.example.com/first");
    let ticket = world.authorize(&start, Ok(ann()));
    world.jar.clear();
    assert_eq!(world.navigate(ticket.location()).status(), 401);
    // Another browser, or a tab that has started at the same time and replaced the binding.
    world.navigate("https://app.example.com/second");
    let again = world.navigate(ticket.location());
    assert_eq!(again.location(), "https://app.example.com/first");
    assert!(again.all("set-cookie").is_empty());
    let start = world.navigate(again.location());
    assert_eq!(world.finish(&start, &ann()).all("set-cookie").len(), 1);
}

#[test]
fn ticket_works_only_briefly_at_its_site_and_only_as_a_ticket() {
    let mut world = World::new();
    let start = world.navigate("https://app.example.com/");
    let url = world.authorize(&start, Ok(ann())).location().to_owned();
    for host in [WIKI, CUSTOM] {
        let binding = world.cookie(APP, BINDING);
        world.jar.insert((host.into(), BINDING.into()), binding);
        assert_eq!(world.navigate(&url.replace(APP, host)).status(), 400);
    }
    for value in [url.split_once('=').unwrap().1, &start.parameter("state")] {
        let cookie = format!("Cookie: {SESSION}={value}\r\n");
        assert_eq!(world.ask("GET https://app.example.com/", &cookie).status(), 401);
    }
    world.jump(61);
    assert_eq!(world.navigate(&url).status(), 401);
}

#[test]
fn browser_returns_only_to_the_site_at_which_it_started() {
    let long = format!("/a?{}", "x".repeat(2_000));
    for (target, expected) in [
        ("//evil.test/", "//evil.test/"),
        ("/\\evil.test", "/\\evil.test"),
        ("/%09/evil.test?rd=https://evil.test", "/%09/evil.test?rd=https://evil.test"),
        (&long, "/a"),
    ] {
        let mut world = World::new();
        let start = world.navigate(&format!("https://{APP}{target}"));
        assert_eq!(world.finish(&start, &ann()).location(), format!("https://{APP}{expected}"));
    }
}

#[test]
fn login_does_not_start_on_a_host_that_belongs_to_someone_else() {
    let mut world = World::new();
    let by_header = format!("{NAVIGATE}X-Pico-Endpoint: app\r\n");
    for (host, headers) in [
        ("app.localhost", NAVIGATE),
        ("app.evil.test", &by_header),
        (WIKI, &by_header),
        ("example.com", &by_header),
    ] {
        for path in ["/", "/pico/v1/login"] {
            assert_eq!(world.ask(&format!("GET https://{host}{path}"), headers).status(), 401);
        }
    }
    let start = world.navigate("https://app.example.com:666/");
    assert!(world.authorize(&start, Ok(ann())).location().starts_with("https://app.example.com/"));
}

#[test]
fn invalid_or_late_callback_redeems_no_code() {
    let mut world = World::new();
    let start = world.navigate("https://app.example.com/page");
    let (uri, state) = (start.parameter("redirect_uri"), start.parameter("state"));
    for (query, status, text) in [
        (String::new(), 400, "no login in progress"),
        (format!("code=c&state=A{state}"), 400, "no login in progress"),
        (format!("state={state}"), 400, "no login in progress"),
        (format!("code=c&code=d&state={state}"), 400, "no login in progress"),
        (format!("code=c&iss=a&iss=b&state={state}"), 400, "no login in progress"),
        (format!("error=access_denied&state={state}"), 403, "(access_denied)"),
        (format!("error=call%20555&code=c&state={state}"), 403, "(unknown error)"),
    ] {
        let response = world.navigate(&format!("{uri}?{query}"));
        assert!(response.status() == status && response.0.contains(text), "{query}: {response:?}");
    }
    world.jump(3_601);
    let late = world.navigate(&format!("{uri}?code=c&state={state}"));
    assert_eq!(late.location(), "https://app.example.com/page");
    let sent = world.cluster.nodes.iter().flat_map(|node| &node.sent_to_driver);
    assert!(!sent.into_iter().any(|it| matches!(it, DriverRequest::RedeemCode(_))));
}

#[test]
fn failed_redemption_offers_another_login_at_the_site() {
    let mut world = World::new();
    let start = world.navigate("https://app.example.com/");
    let unusable = Identity { subject: "x".repeat(256), ..ann() };
    for result in [Err(Failure::Rejected), Err(Failure::Invalid), Ok(unusable)] {
        let page = world.authorize(&start, result);
        assert_eq!(page.status(), 401);
        assert!(page.0.contains("<a href=https://app.example.com/pico/v1/login>"), "{page:?}");
    }
}

#[test]
fn provider_that_is_down_delays_only_a_bounded_number_of_callbacks() {
    let mut world = World::new();
    world.log_in(WIKI, &ann());
    let start = world.navigate("https://app.example.com/");
    let waiting: Vec<_> = (0..128).map(|_| world.call_back(&start).0).collect();
    let url =
        format!("{}?code=c&state={}", start.parameter("redirect_uri"), start.parameter("state"));
    assert_eq!(world.navigate(&url).status(), 503);
    world.call("GET https://wiki.example.com/", "");
    world.pass(30);
    assert!(waiting.into_iter().all(|conn| world.read(conn, "").status() == 503));
    assert_eq!(world.finish(&start, &ann()).status(), 302);

    let mut undiscovered = settings_with(&[SECRET]);
    undiscovered.provider = None;
    world.tell_nodes(&ToControlPlane::Login(Arc::new(undiscovered)));
    assert_eq!(world.navigate("https://app.example.org/").status(), 503);
    world.call("GET https://wiki.example.com/", "");
}

#[test]
fn denied_user_sees_the_account_as_text_and_can_choose_another() {
    let mut world = World::new();
    world.log_in(APP, &user("<b>\"eve\"@other.test", &[]));
    let page = world.navigate("https://app.example.com/");
    assert_eq!(page.status(), 403);
    assert!(page.0.contains("&lt;b&gt;&quot;eve&quot;@other.test"), "{page:?}");
    assert!(page.0.contains("<a href=/pico/v1/login>"), "{page:?}");
    let json = world.ask("GET https://app.example.com/", "");
    let json: serde_json::Value =
        serde_json::from_str(json.0.split_once("\r\n\r\n").unwrap().1).unwrap();
    assert_eq!(json["code"], "forbidden");
    let start = world.navigate("https://app.example.com/pico/v1/login");
    assert_eq!(start.parameter("prompt"), "select_account");
    world.finish(&start, &ann());
    world.call("GET https://app.example.com/", "");
}

#[test]
fn domain_admits_only_a_verified_address_with_one_at_sign() {
    let mut world = World::new();
    let unverified = Identity { subject: "eve@example.com".into(), ..Identity::default() };
    let addresses = ["eve@evil.test@example.com", "eve@example.com@evil.test", "eve@a.example.com"];
    for user in addresses.map(|email| user(email, &[])).into_iter().chain([unverified]) {
        world.log_in(APP, &user);
        assert_eq!(world.navigate("https://app.example.com/").status(), 403, "{user:?}");
    }
}

#[test]
fn user_whose_groups_the_provider_omits_is_denied_and_told_why() {
    let mut world = World::new();
    world.log_in(APP, &Identity { are_groups_omitted: true, ..user("bob@other.test", &[]) });
    let page = world.navigate("https://app.example.com/");
    assert!(page.status() == 403 && page.0.contains("groups"), "{page:?}");
    world.log_in(APP, &Identity { are_groups_omitted: true, ..ann() });
    world.call("GET https://app.example.com/", "");
}

#[test]
fn cookie_of_a_user_with_many_groups_stays_small_and_keeps_those_of_the_rule() {
    let mut world = World::new();
    let mut bob = user("bob@other.test", &["support"]);
    bob.groups.splice(..0, (0..500).map(|number| format!("group-{number:030}")));
    world.log_in(APP, &bob);
    assert!(world.cookie(APP, SESSION).len() < 200);
    // The first value is that of `X-Forwarded-Groups-Incomplete`.
    assert_eq!(
        world.call("GET https://app.example.com/", "").values("groups"),
        ["true", "support"]
    );

    // One more login finds the group that the first one has dropped. A second one would not help.
    for (group, is_member) in [(bob.groups[7].clone(), true), ("other".into(), false)] {
        world.tell_nodes(&ToControlPlane::Rules(rules(&[&format!("group:{group}")])));
        let start = world.navigate("https://app.example.com/");
        world.finish(&start, &bob);
        if is_member {
            assert_eq!(
                world.call("GET https://app.example.com/", "").values("groups"),
                ["true", group.as_str()]
            );
        } else {
            assert_eq!(world.navigate("https://app.example.com/").status(), 403);
        }
    }
}

#[test]
fn largest_session_fits_into_a_cookie_and_its_ticket_into_a_request() {
    let mut world = World::new();
    let email = Some(format!("{}@example.com", "a".repeat(243)));
    let groups = (0..6).map(|number| format!("{number:0254}")).collect();
    let largest = Identity { subject: "s".repeat(255), email, groups, ..Identity::default() };
    let url = format!("https://{APP}/{}", "x".repeat(1_023));
    let start = world.navigate(&url);
    let end = world.finish(&start, &largest);
    assert!(end.location() == url && end.all("set-cookie")[0].len() < 3_072);
    assert_eq!(world.call(&format!("GET {url}"), "").values("groups"), [largest.groups.join(",")]);

    let long = || Some("é".repeat(40));
    let extended = Identity {
        other_emails: vec!["a@other.test".into(); 500],
        github_login: long(),
        unverified_email: long(),
        label: Some("€".repeat(500)),
        ..largest
    };
    assert!(world.log_in(APP, &extended).all("set-cookie")[0].len() < 3_072);
    world.call(&format!("GET {url}"), "");
}

#[test]
fn group_cannot_imitate_the_extension_of_a_session() {
    let mut world = World::new();
    let mut extension = b"\0\0\0\0\x0fann@example.com".to_vec();
    extension.resize(192, 0);
    let group = data_encoding::BASE64URL_NOPAD.encode(&extension);
    world.log_in(APP, &user("eve@other.test", &[&group]));
    assert_eq!(world.navigate("https://app.example.com/").status(), 403);
}

#[test]
fn short_or_missing_secret_yields_no_keys() {
    assert_eq!(Keys::derive([]), None);
    assert_eq!(Keys::derive([SECRET.as_bytes(), b"secret"]), None);
}

#[test]
fn damaged_cookies_and_queries_neither_admit_nor_redirect_elsewhere() {
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/corpus/login");
    for name in ["session", "other-site", "no-rule", "callback", "refused", "ticket", "logout"] {
        let request = std::fs::read(format!("{corpus}/{name}")).unwrap();
        pico_laws::fuzz::login(&request);
        for at in (0..request.len()).step_by(7) {
            pico_laws::fuzz::login(&[&request[..at], &request[at + 1..]].concat());
        }
    }
}
