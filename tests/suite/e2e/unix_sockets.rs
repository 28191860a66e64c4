//! Tests of services that listen on Unix sockets (`spec/agent.md`).
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use pico_support::e2e::{
    Agent, Client, Head, Pair, Process, Runtime, Server, Service, reserved_address, until,
};
use socket2::SockRef;
use std::io::{self, BufReader, Write as _};
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::{fs, process, thread};

pico_support::on_each_runtime!(
    http_routes_and_health_checks_reach_sockets,
    tcp_connection_reaches_a_socket,
    requests_wait_for_a_socket_with_a_full_backlog,
    missing_socket_is_explained_and_used_once_it_exists,
    invalid_socket_is_an_error,
);

/// A directory whose path is short enough for a socket.
struct Directory(PathBuf);

impl Directory {
    fn new() -> Self {
        let name = format!("pico-{}-{:?}", process::id(), thread::current().id());
        let path = PathBuf::from("/tmp").join(name.replace(['(', ')'], ""));
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    fn address(&self, name: &str) -> String {
        format!("unix:{}", self.0.join(name).display())
    }

    /// Makes a service available at the socket `name`, and returns its address.
    fn relay(&self, name: &str, service: &Service) -> String {
        let (listener, target) = (UnixListener::bind(self.0.join(name)).unwrap(), service.target());
        thread::spawn(move || {
            for mut agent in listener.incoming().map(Result::unwrap) {
                let Ok(mut service) = TcpStream::connect(&target) else { return };
                let (mut from, mut to) = (agent.try_clone().unwrap(), service.try_clone().unwrap());
                thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Write)));
                thread::spawn(move || {
                    (io::copy(&mut service, &mut agent), agent.shutdown(Shutdown::Write))
                });
            }
        });
        self.address(name)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn wait_for(process: &mut Process, text: &str) {
    process.wait_for(text, |line| line.contains(text).then_some(()));
}

fn http_routes_and_health_checks_reach_sockets(on: Pair) {
    let (server, directory) = (Server::start(on.server, &[]), Directory::new());
    let (web, api) = (Service::start("web"), Service::start("api"));
    let address = directory.relay("web", &web).replace("unix:", "unix://");
    let route =
        format!("--route=/api={},strip-prefix,host-header=rewrite", directory.relay("api", &api));
    let flags = [&route, "--service.health-check=/"];
    let _agent = Agent::with(on.agent, server.upstream, "a", &address, &flags);
    until("a health check", || web.requests() > 0);
    let get = |target| server.client().call("GET", target, "a", "");
    assert_eq!(["/", "/api"].map(|it| get(it).text()), ["web", "api"]);
    assert!(get("/api/head").text().contains("host: localhost\n"));
    assert_eq!(get("/bytes/3000000").body.len(), 3_000_000);
}

fn tcp_connection_reaches_a_socket(on: Pair) {
    let (server, directory) = (Server::start(on.server, &[]), Directory::new());
    let web = Service::start("web");
    let (address, url) = (directory.relay("web", &web), format!("http://{}", server.upstream));
    let check = "--service.health-check=tcp";
    let mut agent = on.agent.run(&["agent", "tcp", "a", &address, "--connect.url", &url, check]);
    wait_for(&mut agent, " online ");
    let (local, url) = (reserved_address(), format!("http://{}", server.proxy));
    let _forward = on.agent.run(&["forward", "a", &local.to_string(), "--url", &url]);
    until("the local port", || TcpStream::connect(local).is_ok());
    let mut client = Client::connect(local);
    client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    client.finish();
    assert!(client.until_closed().ends_with(b"web"));
}

fn requests_wait_for_a_socket_with_a_full_backlog(on: Pair) {
    let (server, directory) = (Server::start(on.server, &[]), Directory::new());
    let listener = UnixListener::bind(directory.0.join("web")).unwrap();
    SockRef::from(&listener).listen(0).unwrap();
    let (address, flags) = (directory.address("web"), ["--connect.timeout=5m"]);
    let _agent = Agent::with(on.agent, server.upstream, "a", &address, &flags);
    let mut clients = [(); 8].map(|()| server.client());
    for client in &mut clients {
        client.head("GET", "/", "a", "");
    }
    thread::spawn(move || {
        for mut agent in listener.incoming().map(Result::unwrap) {
            Head::read(&mut BufReader::new(&agent)).unwrap();
            agent.write_all(b"HTTP/1.1 204 OK\r\nConnection: close\r\n\r\n").unwrap();
        }
    });
    assert_eq!(clients.map(|mut client| client.response("GET").status), [204; 8]);
}

fn missing_socket_is_explained_and_used_once_it_exists(on: &'static Runtime) {
    let (server, directory) = (Server::start(on, &[]), Directory::new());
    drop(UnixListener::bind(directory.0.join("stale")).unwrap());
    let route = format!("--route=/stale={}", directory.address("stale"));
    let mut agent = Agent::with(on, server.upstream, "a", &directory.address("web"), &[&route]);
    for (target, why) in [("/stale", "no program is listening"), ("/", "does not exist")] {
        assert_eq!(server.client().call("GET", target, "a", "").code(), "service_unreachable");
        wait_for(&mut agent.process, why);
    }
    wait_for(&mut agent.process, "private /tmp");
    let web = Service::start("web");
    directory.relay("web", &web);
    until("the new socket", || server.client().call("GET", "/", "a", "").text() == "web");
}

fn invalid_socket_is_an_error(on: &'static Runtime) {
    let directory = Directory::new();
    let _listener = UnixListener::bind(directory.0.join("web")).unwrap();
    let (bare, long) = (directory.0.join("web"), directory.address(&"a".repeat(108)));
    for (address, why) in [
        (&*long, "too long"),
        (bare.to_str().unwrap(), "unix:"),
        ("unix:", "unix:/run/app.sock"),
        ("unix:app.sock", "unix:./app.sock"),
        ("http://unix:/run/app.sock:/", "unix:/run/app.sock"),
        ("unix//run/app.sock", "unix:/run/app.sock"),
    ] {
        for command in ["http", "tcp"] {
            let ended = on.run(&[command, address]).wait();
            assert!(
                ended.status.code() == Some(2) && ended.stderr.concat().contains(why),
                "{ended:?}"
            );
        }
    }
}
