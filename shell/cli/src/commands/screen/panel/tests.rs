//! Tests for the rendering of the live screen.

use super::*;
use pico_core::log_event::{DisconnectReason, Refuser};

const WIDE: Viewport = Viewport { width: 100, height: 24, has_color: false };

const SERVICE: &str = "localhost:3000";

fn listed(endpoint: &str, service: &str) -> DisplayedListener {
    DisplayedListener { endpoint: endpoint.into(), service: service.into() }
}

/// Returns `count` listeners with the endpoints `shop-0`, `shop-1` and so on.
fn shops(count: usize) -> Vec<DisplayedListener> {
    (0..count).map(|number| listed(&format!("shop-{number}"), SERVICE)).collect()
}

fn at(secs: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(secs)
}

fn online(listed: &DisplayedListener) -> LogEvent {
    let DisplayedListener { endpoint, service } = listed.clone();
    let node = "pico-1\u{1b}[2J".into();
    let rtt = Duration::from_millis(12);
    LogEvent::Online { endpoint, service, node, rtt }
}

/// Returns an event for a lost connection to `server`, with a retry after `secs` seconds.
fn offline(listed: &DisplayedListener, server: &str, secs: u64) -> LogEvent {
    let DisplayedListener { endpoint, service } = listed.clone();
    let why = DisconnectReason::Reason(Reason::ConnectionLost);
    let retry = Duration::from_secs(secs);
    LogEvent::Offline { endpoint, service, server: server.into(), why, retry }
}

#[test]
fn single_endpoint_is_shown_with_one_line_per_field() {
    let shops = shops(1);
    let mut block = StatusPanel::new(shops.clone(), Some("http://localhost:8001/".into()));
    let expected = ["  Endpoint   shop-0  ->  http://localhost:3000", "  Status     connecting"];
    assert_eq!(block.render(at(0), WIDE)[..2], expected);
    assert_eq!(block.on_log_event(at(0), &online(&shops[0]), WIDE), None);
    let lines = block.render(at(0), WIDE);
    assert_eq!(lines[1], "  Status     online   node pico-1\\u001b[2J   rtt 12 ms");
    let hint = "  Try it     curl -H 'x-pico-endpoint: shop-0' http://localhost:8001/";
    assert_eq!(lines[2..], [hint, "  Requests   0"]);
    let narrow = Viewport { width: 60, ..WIDE };
    let lines = block.render(at(0), narrow);
    assert!(
        lines.contains(&"  Try it     curl -H 'x-pico-endpoint: shop-0' \\".to_owned()),
        "{lines:?}"
    );
    assert!(lines.contains(&"             http://localhost:8001/".to_owned()), "{lines:?}");
}

#[test]
fn status_line_lists_every_connected_node() {
    let shops = shops(1);
    let mut block = StatusPanel::new(shops.clone(), None);
    let DisplayedListener { endpoint, service } = shops[0].clone();
    let node = "pico-2".to_owned();
    let rtt = Duration::from_millis(9);
    let up = LogEvent::TunnelUp {
        endpoint: endpoint.clone(),
        service: service.clone(),
        node: node.clone(),
        rtt,
    };
    let server = "10.0.0.1:8002".into();
    let why = DisconnectReason::Reason(Reason::ConnectionLost);
    let down = LogEvent::TunnelDown { endpoint, service, node, server, why, retry: rtt };
    block.on_log_event(at(0), &online(&shops[0]), WIDE);
    let mut status = |event: &LogEvent| {
        let line = block.on_log_event(at(0), event, WIDE);
        (line, block.render(at(0), WIDE)[1].clone())
    };
    let both = "  Status     online   node pico-1\\u001b[2J, pico-2   rtt 9 ms";
    assert_eq!(status(&up), (None, both.into()));
    let (line, one) = status(&down);
    assert_eq!(one, "  Status     online   node pico-1\\u001b[2J   rtt 12 ms");
    assert!(line.is_some_and(|line| line.contains("down     node pico-2")));
}

#[test]
fn public_url_is_shown_when_the_endpoint_has_one() {
    let told = |shops: &[DisplayedListener]| {
        let mut block = StatusPanel::new(shops.to_vec(), Some("http://localhost:8001/".into()));
        let DisplayedListener { endpoint, service } = shops[0].clone();
        block.on_log_event(at(0), &online(&shops[0]), WIDE);
        let event = LogEvent::PublicUrls { endpoint, service, urls: vec!["https://a.b".into()] };
        (block.on_log_event(at(0), &event, WIDE), block.render(at(0), WIDE))
    };
    let public = "URL        https://a.b  ->  http://localhost:3000";
    let (line, block) = told(&shops(1));
    assert_eq!((line, &*block[0]), (None, "  Endpoint   shop-0"));
    assert_eq!((&*block[1], block.len()), (&*format!("  {public}"), 4));
    assert_eq!(told(&shops(2)).0.as_deref(), Some(public));
}

#[test]
fn request_line_truncates_the_path_but_not_the_failure_reason() {
    let mut block = StatusPanel::new(shops(1), None);
    let path = "/a/path/that/is/longer/than/its/column";
    let mut line = |reason: Option<Reason>, width| {
        let request = Request {
            id: String::new(),
            endpoint: "shop-0".into(),
            client: None,
            subject: None,
            method: "GET".into(),
            http2: false,
            path: path.into(),
            status: if reason.is_none() { 200 } else { 0 },
            reason,
            refused_by: (reason == Some(Reason::Forbidden))
                .then(|| Box::new(Refuser { name: "access".into(), key: Some("networks") })),
            bytes_in: 0,
            bytes_out: 2_048,
            first: None,
            took: Duration::from_millis(8),
            upstream: None,
            node: None,
        };
        let line = block
            .on_log_event(at(0), &LogEvent::Request(request), Viewport { width, ..WIDE })
            .unwrap();
        // The screen prefixes the line with a padded timestamp of 13 columns.
        assert!(measure_text_width(&line) + 13 <= width, "{line}");
        line
    };
    let fine = line(None, 80);
    assert_eq!(fine, format!("GET    {}…  200       8 ms   2.0 KiB", &path[..29]));
    let failed = line(Some(Reason::ServiceUnreachable), 80);
    assert!(failed.ends_with("   service_unreachable"), "{failed}");
    let failed = line(Some(Reason::ServiceUnreachable), 100);
    assert!(failed.ends_with("   the agent cannot reach the local service"), "{failed}");
    let refused = line(Some(Reason::Forbidden), 80);
    assert!(refused.ends_with("   refused by access.networks"), "{refused}");
}

#[test]
fn an_endpoint_that_is_offline_counts_down_to_the_next_attempt() {
    let shops = shops(1);
    let mut block = StatusPanel::new(shops.clone(), None);
    let event = offline(&shops[0], "192.0.2.7:8002", 3);
    block.on_log_event(at(0), &online(&shops[0]), WIDE);
    assert!(block.on_log_event(at(10), &event, WIDE).is_some());
    // A second failed attempt updates the block but prints no line.
    assert_eq!(block.on_log_event(at(10), &event, WIDE), None);
    assert!(block.has_countdown());
    let status = |now| block.render(at(now), WIDE)[1].clone();
    assert_eq!(status(11), "  Status     offline  next attempt in 3 s");
    assert_eq!(status(12), "  Status     offline  next attempt in 2 s");
    assert_eq!(status(13), "  Status     offline  reconnecting");
    let reason = "  Reason     192.0.2.7:8002: the connection was lost";
    assert_eq!(block.render(at(13), WIDE)[2], reason);
}

#[test]
fn shared_offline_reason_is_shown_once_and_long_names_are_truncated() {
    let all = ["a:1", "b:1"].map(|service| listed(&"x".repeat(100), service));
    let mut block = StatusPanel::new(all.to_vec(), None);
    for one in &all {
        block.on_log_event(at(0), &offline(one, "10.0.0.1:8002", 1), WIDE);
    }
    let cut = format!("{}…", "x".repeat(24));
    let expected = [
        format!("  {cut}  ->  http://a:1   offline  next attempt in 2 s"),
        format!("  {cut}  ->  http://b:1   offline  next attempt in 2 s"),
        "  Reason     10.0.0.1:8002: the connection was lost".into(),
        "  Requests   0".into(),
    ];
    assert_eq!(block.render(at(0), WIDE), expected);
}

#[test]
fn two_services_of_one_endpoint_have_a_row_each() {
    let [first, second] = [SERVICE, "localhost:3001"].map(|service| listed("shop", service));
    let mut block = StatusPanel::new(vec![first, second.clone()], None);
    assert_eq!(block.on_log_event(at(0), &online(&second), WIDE), None);
    let expected = [
        "  shop  ->  http://localhost:3000   connecting",
        "  shop  ->  http://localhost:3001   online   node pico-1\\u001b[2J   rtt 12 ms",
    ];
    assert_eq!(block.render(at(0), WIDE)[..2], expected);
    let line = block.on_log_event(at(1), &offline(&second, "10.0.0.1:8002", 1), WIDE).unwrap();
    let expected = "Status     shop -> localhost:3001 offline  10.0.0.1:8002: ";
    assert!(line.starts_with(expected), "{line}");
}

#[test]
fn long_endpoint_list_shows_unhealthy_endpoints_first() {
    let shops = shops(100);
    let mut block = StatusPanel::new(shops.clone(), None);
    for shop in &shops[..99] {
        block.on_log_event(at(0), &online(shop), WIDE);
    }
    let lines = block.render(at(0), WIDE);
    assert_eq!(lines.len(), 14);
    assert!(lines[0].contains("shop-99") && lines[0].contains("connecting"), "{lines:?}");
    assert_eq!(lines[12], "  and 88 more, 88 online");
}

#[test]
fn status_block_fits_the_terminal_height_and_width() {
    for count in [1, 3, 8] {
        let shops = shops(count);
        let mut block = StatusPanel::new(shops.clone(), Some("http://localhost:8001/".into()));
        for (number, shop) in shops.iter().enumerate() {
            block.on_log_event(at(0), &offline(shop, &format!("10.0.0.{number}:8002"), 1), WIDE);
        }
        for height in 2..30 {
            let lines = block.render(at(0), Viewport { width: 30, height, has_color: true });
            let seen = format!("{count} on {height}: {lines:?}");
            assert!(lines.len() < height, "{seen}");
            assert!(lines.iter().all(|line| measure_text_width(line) <= 30), "{seen}");
            assert!(lines.last().unwrap().contains("Requests"), "{seen}");
            let told = lines.iter().any(|line| line.contains(" more, "));
            assert!(height < 4 || told || lines.len() > count, "{seen}");
        }
    }
}

#[test]
fn offline_reason_wraps_on_a_narrow_terminal() {
    let shops = shops(1);
    let mut block = StatusPanel::new(shops.clone(), None);
    block.on_log_event(at(0), &offline(&shops[0], "tunnel.example.com:8002", 9), WIDE);
    let lines = block.render(at(0), Viewport { width: 44, ..WIDE });
    let reason = ["  Reason     tunnel.example.com:8002: the", "             connection was lost"];
    assert!(lines.windows(2).any(|two| two == reason), "{lines:?}");
}
