//! Tests migrating a cluster under load from plain HTTP to TLS, one node at a time.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]
#![cfg(unix)]

use crate::kit::{Authority, Client};
use pico_support::e2e::{Agent, Head, Load, Local, Pace, Pair, Process, Service};
use std::io::{self, BufReader, Read as _, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Sender, TryRecvError, channel};
use std::thread::{self, JoinHandle};

pico_support::once!(
    #[ignore = "slow"]
    rolling_switch_to_tls_loses_no_request,
);

/// Starts a GET load and a POST load on the cluster, with the extra headers `fields`.
pub(crate) fn loads(local: &Local, fields: &str) -> [Load; 2] {
    ["GET", "POST"].map(|method| {
        let pace = Pace { per_second: 100, clients: 4, method };
        Load::start_with(local.proxy, "web", &["service"], pace, fields)
    })
}

fn rolling_switch_to_tls_loses_no_request(on: Pair) {
    let ca = Arc::new(Authority::new("a cluster's"));
    let file = |name: &str, text: &str| {
        let name = format!("switch-{}-{}-{name}", on.server.name, on.agent.name);
        let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let pair = ca.issue(&["localhost"]);
    let cert = file("cert.pem", &format!("{}{}", pair.cert, pair.key));
    let roots = file("roots.pem", &ca.pem);
    let config = file("nodes.yaml", "# nothing yet\n");
    let mut local = Local::start_as(on.server.command(), &["--server-config", &config]);
    let service = Service::start("service");
    let plain = Agent::towards(on.agent, local.upstream, "web", &service.target());
    let loads = loads(&local, "");
    let wait = || loads.iter().for_each(|load| load.wait_for_more(20));
    wait();

    // First, make every node accept both TLS and plain HTTP.
    let port = |more: &str| format!("  tls:\n    cert: {cert}\n{more}");
    let both = port("    accept-plain: true\n");
    std::fs::write(&config, format!("proxy:\n{both}upstream:\n{both}")).unwrap();
    restart_all(&mut local);
    wait();

    // Next, switch the agents and then the clients to TLS.
    let url = format!("https://localhost:{}", local.upstream.port());
    let own = ["agent", "http", "web", &service.target(), "--connect.url", &url];
    let mut secure = on.agent.run(&[&own[..], &["--connect.tls.root-cas", &roots]].concat());
    online(&mut secure);
    plain.process.terminate();
    assert_eq!(plain.process.wait().status.code(), Some(0));
    let secured = Secured::start(local.proxy, &ca);
    wait();
    for load in loads {
        let counters = load.stop();
        assert!(counters.failed.is_empty(), "{counters:?}");
    }

    // Finally, disable plain HTTP, which is no longer in use.
    std::fs::write(&config, format!("proxy:\n{0}upstream:\n{0}", port(""))).unwrap();
    restart_all(&mut local);
    let answered = secured.stop().unwrap();
    assert!(answered > 0);
}

pub(crate) fn restart_all(local: &mut Local) {
    for node in 1..=3 {
        local.tell(&format!("restart {node}"));
        local.wait_for(node, "exited with 0");
        local.wait_for(node, "ready");
    }
}

fn online(agent: &mut Process) {
    agent.wait_for("the agent to come online", |line| line.contains("online").then_some(()));
}

/// A TLS client that sends requests continuously on a background thread.
struct Secured {
    stop: Sender<()>,
    thread: JoinHandle<io::Result<usize>>,
}

impl Secured {
    fn start(to: SocketAddr, ca: &Arc<Authority>) -> Self {
        let ((stop, stopped), ca) = (channel(), Arc::clone(ca));
        let thread = thread::spawn(move || {
            let (mut client, mut answered) = (None, 0);
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                let mut open = match client.take() {
                    Some(open) => open,
                    None => BufReader::new(ca.connect(to)?),
                };
                if call(&mut open)? {
                    client = Some(open);
                }
                answered += 1;
            }
            Ok(answered)
        });
        Self { stop, thread }
    }

    /// Stops the client and returns the number of responses, or the error if a request failed.
    fn stop(self) -> io::Result<usize> {
        drop(self.stop);
        self.thread.join().unwrap()
    }
}

/// Sends a request and returns whether the connection can be reused.
fn call(client: &mut BufReader<Client>) -> io::Result<bool> {
    client
        .get_mut()
        .write_all(b"POST / HTTP/1.1\r\nhost: web.localhost\r\ncontent-length: 0\r\n\r\n")?;
    let head = Head::read(client)?.ok_or(io::ErrorKind::UnexpectedEof)?;
    let mut body = vec![0; head.get("content-length").unwrap().parse().unwrap()];
    client.read_exact(&mut body)?;
    assert_eq!(body, b"service", "{head:?}");
    Ok(head.get("connection") != Some("close"))
}
