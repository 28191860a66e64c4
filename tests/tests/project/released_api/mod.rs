//! Checks that code written against the last released library API still compiles unchanged. A
//! compile error here indicates a breaking change. New variants and state machines are allowed, and
//! are added to these tests once they are released.
#![allow(
    clippy::wildcard_enum_match_arm,
    deprecated,
    unreachable_patterns,
    reason = "a program of then, ready for variants of which it does not know"
)]
#![expect(deprecated, reason = "these tests cover the released wrappers")]

mod bell;
mod mine;
mod values;

use bell::Bell;
use mine::Mine;
use pico_core::host::{Address, Host, Port};
use pico_core::id::WorkerId;
use pico_shell::wire::Wires;
use pico_shell::{Clock, Driver, Platform as _, Post, Wiring, listen};
use pico_sim::laws;
use proptest::collection::vec;
use proptest::prelude::*;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::thread;

/// These items and implementations exist in 0.1.0. `.ci/run api` cannot protect them while the last release
/// lacks them, or has them only through a blanket implementation.
const _: () = {
    const fn is_sync<T: Sync>() {}
    const fn is_host<T: Host<Letter = L>, L>() {}
    const fn outbox(noise: &pico_shell::wire::Noise) -> &pico_core::Outbox {
        noise.outbox()
    }
    let _ = (outbox, pico_shell::wire::Trust::tell);
    is_sync::<pico_core::Outbox>();
    is_sync::<pico_core::agent::Agent>();
    is_sync::<pico_core::server::Node>();
    is_sync::<pico_core::server::Worker>();
    is_host::<pico_shell::balancer::Balancer, ()>();
    is_host::<pico_shell::bench::Load, pico_shell::bench::Word>();
};

proptest! {
    #[test]
    fn third_party_state_machine_passes_the_conformance_checks(bytes in vec(any::<u8>(), 0..200)) {
        laws::hold::<bell::Visitor>(&bytes);
    }
}

#[test]
fn third_party_state_machine_runs_on_a_third_party_runtime() {
    let listener = listen::bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a free port");
    let to = listener.local_addr().expect("an address");
    let (post, me) = (Post::new(1), Address::Worker(WorkerId(0)));
    let wiring = Wiring {
        clock: Clock::start(),
        post: post.clone(),
        me,
        ports: vec![(Port::Proxy, listener)],
        datagrams: None,
        wires: Wires::plain(),
        notes: Arc::new(|_| {}),
    };
    let server = thread::spawn(|| {
        let run = async {
            Driver::<Mine, _>::new(Bell::default(), wiring)
                .expect("the driver registers its sockets")
                .await;
        };
        Mine::block_on(run)
    });
    let mut client = TcpStream::connect(to).expect("the port is open");
    client.write_all(b"3").expect("the write succeeds");
    let mut heard = [0; 12];
    client.read_exact(&mut heard).expect("the server responds");
    assert_eq!(&heard, b"dingdingding");
    post.send(me, bell::Silence);
    server.join().expect("no panic").expect("a runtime");
}
