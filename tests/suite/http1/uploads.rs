//! How long the server side waits for a client whose upload it has rejected.

use crate::http1::kit::Rig;
use pico_core::http1::server::{Action, Input, Machine};
use pico_core::{Limits, Machine as _, Reason};
use std::time::Duration;

fn put(length: usize) -> String {
    format!("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n")
}

/// Advances time until the machine emits `action`, and returns the elapsed time.
fn until(rig: &mut Rig<Machine>, action: &Action) -> Duration {
    let since = rig.now;
    while !rig.actions().contains(action) {
        rig.wait(rig.machine.deadline().expect("a timer is pending") - rig.now);
    }
    rig.now - since
}

#[test]
fn rejected_upload_is_discarded_until_a_timeout_that_drain_shortens() {
    let Limits { linger_timeout, discard_timeout, .. } = Limits::default();
    let short = Duration::from_secs(20);
    for (request, body_timeout, drains, waits) in [
        (&*put(5), Duration::MAX, false, discard_timeout),
        (&*put(5), short, false, short),
        (&*put(5), short, true, linger_timeout),
        ("GET / HTTP/1.0\r\n\r\n", short, false, linger_timeout),
    ] {
        let mut rig = Rig::server_with(Limits { body_timeout, ..Limits::default() });
        rig.feed(request);
        rig.respond(401, &[], true);
        rig.out();
        if drains {
            rig.input(Input::Drain);
        }
        assert_eq!(until(&mut rig, &Action::Closed(Reason::Closed)), waits);
    }
    let mut rig = Rig::server();
    rig.feed(put(5));
    rig.input(Input::Drain);
    rig.respond(401, &[], true);
    rig.out();
    assert_eq!(until(&mut rig, &Action::Closed(Reason::Closed)), linger_timeout);
}
