//! Service workers, forms, frames, and the way back to the user's page.

use super::kit::{APP, NAVIGATE, Response, World, ann, user};
use pico_core::internal::login::Failure;
use pico_core::log_event::LogEvent;

const PAGE: &str = "https://app.example.com/a%20b?c='d'&e=f+g";

/// Follows the link on a page of the node, logs in, and returns where the browser ends up.
fn follow_link(world: &mut World, page: &Response) -> String {
    let link = page.0.split_once("<a href=").unwrap().1.split(['>', ' ']).next().unwrap();
    let origin = format!("https://{APP}");
    let target = link.trim_matches('"').trim_start_matches(&origin);
    let start = world.navigate(&format!("{origin}{target}"));
    world.finish(&start, &ann()).location().into()
}

#[test]
fn page_load_through_a_service_worker_is_redirected_but_a_script_is_not() {
    let (mut world, request) = (World::new(), format!("GET {PAGE}"));
    let script = "Sec-Fetch-Mode: same-origin\r\nAccept: text/html\r\n";
    assert_eq!(world.ask(&request, script).status(), 401);
    let start = world.ask(&request, &format!("{script}Upgrade-Insecure-Requests: 1\r\n"));
    assert_eq!(world.finish(&start, &ann()).location(), PAGE);
}

#[test]
fn login_after_an_expired_form_returns_to_the_form() {
    let mut world = World::new();
    // The first request has no cookie, and the second has an expired session.
    for _ in 0..2 {
        let headers = format!("{NAVIGATE}Referer: {PAGE}\r\n");
        let page = world.ask("POST https://app.example.com/save", &headers);
        assert_eq!(page.status(), 401);
        assert_eq!(follow_link(&mut world, &page), PAGE);
        world.jump(101);
    }
}

#[test]
fn login_after_a_failure_a_denial_or_a_logout_returns_to_the_page() {
    let mut world = World::new();
    let start = world.navigate(PAGE);
    let rejected = world.authorize(&start, Err(Failure::Rejected));
    let ticket = world.authorize(&start, Ok(ann()));
    world.jump(61);
    let late = world.navigate(ticket.location());
    world.jar.clear();
    let without_cookie = world.navigate(ticket.location());
    world.log_in(APP, &user("eve@other.test", &[]));
    let denied = world.navigate(PAGE);
    let headers = format!("{NAVIGATE}Referer: {PAGE}\r\n");
    let logged_out = world.ask("GET https://app.example.com/pico/v1/logout", &headers);
    for page in [rejected, late, without_cookie, denied, logged_out] {
        assert_eq!(follow_link(&mut world, &page), PAGE, "{page:?}");
    }
}

#[test]
fn requested_page_is_on_the_site_and_does_not_undo_the_login() {
    let mut world = World::new();
    for (query, referrer, expected) in [
        ("return=%2Fa%3Fb%23c", PAGE, "/a?b#c"),
        ("return=/%0D%0Aa", PAGE, "/%0D%0Aa"),
        ("return=//other.test", PAGE, "//other.test"),
        ("return=https://other.test/", PAGE, "/"),
        ("return=@other.test", PAGE, "/"),
        ("return=/pico/v1/logout", PAGE, "/"),
        ("", "https://app.example.com/a", "/a"),
        ("", "https://app.example.com.other.test/a", "/"),
        ("", "https://app.example.com/pico/v1/login/finish?ticket=a", "/"),
    ] {
        let request = format!("GET https://{APP}/pico/v1/login?{query}");
        let start = world.ask(&request, &format!("{NAVIGATE}Referer: {referrer}\r\n"));
        assert_eq!(world.finish(&start, &ann()).location(), format!("https://{APP}{expected}"));
    }
}

#[test]
fn host_loses_its_trailing_dot_before_a_cookie_is_set() {
    let mut world = World::new();
    for (port, target) in [("", "/a?b"), (":443", "/pico/v1/login?return=%2Fa")] {
        let moved = world.navigate(&format!("https://{APP}.{port}{target}"));
        assert_eq!(moved.location(), format!("https://{APP}{target}"));
    }
    assert!(world.jar.is_empty());
}

#[test]
fn frame_on_another_site_offers_a_new_tab_and_an_own_frame_logs_in() {
    let mut world = World::new();
    let [page, own, back_from_provider] = ["cross-site", "same-site", "cross-site"].map(|site| {
        let headers = format!("{NAVIGATE}Sec-Fetch-Dest: iframe\r\nSec-Fetch-Site: {site}\r\n");
        world.ask(&format!("GET {PAGE}"), &headers)
    });
    assert_eq!([page.status(), own.status(), back_from_provider.status()], [401, 302, 302]);
    assert!(page.0.contains("target=_blank"), "{page:?}");
    assert_eq!(follow_link(&mut world, &page), PAGE);
}

#[test]
fn key_of_a_mangled_private_link_is_neither_logged_nor_traced() {
    const KEY: &str = "0123456789abcdefghijklmnop";
    let mut world = World::new();
    for start in [
        "/pico/v1/link%3Fkey=",
        "/pico/v1/link&key=",
        "//PICO/v1/link/",
        "/pico%2Fv1%2Flink%3fkey%3d",
        "/pico/v1/li%0Ank%253Fkey%253D",
    ] {
        let conn = world.send(&format!("GET https://wiki.example.com{start}{KEY}"), "");
        assert_eq!(world.read(conn, "").status(), 401);
        let node = &world.cluster.nodes[conn.0];
        let Some(LogEvent::Request(request)) = node.log_events.last() else {
            panic!("no access log")
        };
        let (log, id) = (format!("{request:?}"), request.id.clone());
        let trace =
            world.cluster.request(conn.0, &format!("GET /status/requests/{id}")).1.to_string();
        for text in [log, trace] {
            assert!(text.contains("[redacted]") && !text.contains(KEY), "{text}");
        }
    }
}
