//! Tests of `--route` and of the `routes` of a listener (`spec/agent.md`).
#![cfg(unix)]

use crate::tokens::Folder;
use pico_support::e2e::{
    Agent, Response, Runtime, Server, Service, deploy, reserved_address, until,
};

pico_support::once!(
    flags_route_paths_to_services_and_folders,
    reload_changes_the_routes_of_a_file,
    dead_route_fails_over_to_another_agent,
    pasted_routes_work,
    replicas_with_different_paths_start_with_a_warning,
    invalid_route_flag_is_an_error,
    invalid_routes_in_a_file_are_errors,
);

fn get(server: &Server, target: &str) -> Response {
    let mut client = server.client();
    client.head("GET", target, "a", "x-forwarded-prefix: /forged\r\n");
    client.response("GET")
}

/// Writes `index.html` into a folder, and returns the folder's path.
fn site(folder: &Folder, text: &str) -> String {
    folder.write("index.html", text).replace("/index.html", "")
}

fn flags_route_paths_to_services_and_folders(on: &'static Runtime) {
    let (server, folder) = (Server::start(on, &[]), Folder::new());
    let (web, api, path) = (Service::start("web"), Service::start("api"), site(&folder, "docs"));
    std::fs::create_dir(format!("{path}/docs")).expect("a directory");
    let dead = reserved_address().to_string();
    let flags = [
        format!("--route=/api/*={},strip-prefix,host-header=rewrite", api.target()),
        format!("--route=head={},", api.target()),
        format!("--route=/docs/={path}"),
        format!("--route=/app={path},spa"),
        format!("--route=/dead={dead}"),
    ];
    let flags = flags.each_ref().map(String::as_str);
    let mut agent = Agent::with(on, server.upstream, "a", &web.target(), &flags);
    let pages = ["/", "/api", "/docs/", "/app/a/page"].map(|it| get(&server, it).text());
    assert_eq!(pages, ["web", "api", "docs", "docs"]);
    let head = get(&server, "/api/head").text();
    let host = format!("host: {}\n", api.target());
    assert!(head.contains("x-forwarded-prefix: /api\n") && head.contains(&host), "{head}");
    assert!(get(&server, "/head").text().starts_with("GET /head "));
    assert_eq!((web.requests(), api.requests()), (1, 3));

    for (target, location) in [("/docs?a", "/docs/?a"), ("/docs/docs", "/docs/docs/")] {
        assert_eq!(get(&server, target).head.get("location"), Some(location));
    }
    assert!(get(&server, "/docs/docs/").text().contains("Index of /docs/docs/"));
    assert_eq!(["/docs/a/page", "/docs/../x"].map(|it| get(&server, it).status), [404, 400]);

    let failed = get(&server, "/dead");
    assert_eq!((failed.status, &*failed.code()), (502, "service_unreachable"));
    for label in ["Route      /dead", "Service "] {
        let is_it = |line: &str| (line.contains(label) && line.contains(&dead)).then_some(());
        agent.process.wait_for(label, is_it);
    }
}

fn reload_changes_the_routes_of_a_file(on: &'static Runtime) {
    let (server, folder, files) = (Server::start(on, &[]), Folder::new(), Folder::new());
    let (one, two) = (Service::start("one"), Service::start("two"));
    let (path, upstream) = (site(&files, "app"), server.upstream);
    let write = |routes: String| {
        let listener = format!("{{endpoint: a, addr: {path}, spa: true, routes: [{routes}]}}");
        folder.write(
            "agent.yaml",
            &format!("connect.url: http://{upstream}\nlisteners: [{listener}]"),
        )
    };
    let file = write(format!("{{path: /api, addr: '{}', strip-prefix: true}}", one.target()));
    let mut agent = on.run(&["agent", "start", "--config", &file, "--watch", "--json"]);
    until("the first route", || get(&server, "/api").text() == "one");
    assert_eq!(get(&server, "/files/page").text(), "app");

    write(format!("'/api={},strip-prefix', {{path: /files, addr: {path}}}", two.target()));
    until("the changed route", || get(&server, "/api").text() == "two");
    assert_eq!(["/files/", "/files/page"].map(|it| get(&server, it).status), [200, 404]);
    agent.wait_for("the event", |line| line.contains(r#""path":"/files""#).then_some(()));
    agent.terminate();
    let ended = agent.wait();
    let online = ended.stdout.iter().filter(|line| line.contains("\"online\""));
    assert_eq!(online.count(), 1, "the listener keeps its tunnel: {ended:?}");
}

fn dead_route_fails_over_to_another_agent(on: &'static Runtime) {
    let (server, api) = (Server::start(on, &[]), Service::start("api"));
    let (one, two) = (Service::start("one"), Service::start("two"));
    let start = |web: &Service, api: String| {
        let route = format!("--route=/api={api},strip-prefix");
        Agent::with(on, server.upstream, "a", &web.target(), &[&route])
    };
    let _agents = [start(&one, reserved_address().to_string()), start(&two, api.target())];
    until("both agents", || get(&server, "/").status == 200 && one.requests() * two.requests() > 0);
    for _ in 0..40 {
        assert_eq!(get(&server, "/api").text(), "api");
    }
}

fn pasted_routes_work(on: &'static Runtime) {
    let (server, api, folder) = (Server::start(on, &[]), Service::start("api"), Folder::new());
    let (addr, url) = (api.target(), format!("http://{}", server.upstream));
    let mut command = on.command();
    command.env("HOME", site(&folder, "home"));
    command.args(["agent", "http", "a", &reserved_address().to_string(), "--connect.url", &url]);
    command.args(["--route", &format!("“/a={addr},strip-prefix”"), "--route", "/c=~/"]);
    command.args(["--route", &format!("‘/b’ = ‘{addr}’, strip-prefix = true")]);
    let _agent = deploy(&mut command);
    until("the endpoint", || get(&server, "/a").text() == "api");
    assert_eq!(["/b", "/c/"].map(|it| get(&server, it).text()), ["api", "home"]);
}

fn replicas_with_different_paths_start_with_a_warning(on: &'static Runtime) {
    let (server, folder) = (Server::start(on, &[]), Folder::new());
    let services = ["api", "web"].map(Service::start);
    let [api, web] = services.each_ref().map(|it| format!("endpoint: a, addr: '{}'", it.target()));
    let listeners = format!("[{{{api}, access.paths: [/api/*]}}, {{{web}}}]");
    let text = format!("connect.url: http://{}\nlisteners: {listeners}", server.upstream);
    let agent = on.run(&["agent", "start", "--config", &folder.write("agent.yaml", &text)]);
    until("the endpoint", || get(&server, "/").text() == "web");
    agent.terminate();
    let ended = agent.wait();
    assert!(ended.stderr.concat().contains("one listener with routes"), "{ended:?}");
}

fn assert_refused(on: &Runtime, args: &[&str], why: &str) {
    let ended = on.run(args).wait();
    assert_eq!(ended.status.code(), Some(2), "{args:?}: {ended:?}");
    assert!(ended.stderr.concat().contains(why), "{args:?}: {ended:?}");
}

fn invalid_route_flag_is_an_error(on: &'static Runtime) {
    for (flags, why) in [
        ("--route=/api:8000", "expected PATH=SERVICE"),
        ("--route=/=8000", "already handles /"),
        ("--route=C:/Git/api=8000", "Git Bash"),
        ("--route=^/api=8000", "not a regular expression"),
        ("--route=/api/(.*)=8000", "not a regular expression"),
        ("--route=/api*=8000", "whole segments"),
        ("--route=/a/../b=8000", "whole segments"),
        ("--route=/users/:id=8000", "parameters"),
        ("--route=/api=http://localhost:8000/v1", "without a path"),
        ("--route=/api=8000/", "without a slash"),
        ("--route=/a=1,/b=2", "repeat the flag"),
        ("--route=/a=1,strip-prefx", "did you mean strip-prefix"),
        ("--route=/a=1,tls.insecure-skip-verify", "https://"),
        ("--route=/a=.,host-header=rewrite", "does not apply to a folder"),
        ("--route=/a=1 --route=/%61/=2", "two routes"),
        ("--spa", "requires a folder"),
    ] {
        let args: Vec<_> = ["http", "3000"].into_iter().chain(flags.split(' ')).collect();
        assert_refused(on, &args, why);
    }
    assert_refused(on, &["tcp", "22", "--route", "/a=1"], "only to HTTP");
}

fn invalid_routes_in_a_file_are_errors(on: &'static Runtime) {
    let folder = Folder::new();
    for (listeners, why) in [
        ("addr: 1, routes: [/a=3]}, {endpoint: a, addr: 2", "the same routes"),
        ("addr: 1, routes: {/api: 2}", "expected a list"),
        ("addr: 1, routes: [{path: /api}]", "path and addr"),
        ("addr: 1, routes: [{path: /a, addr: 2, access.paths: /a}]", "a whole listener"),
        ("addr: 1, routes: [{path: /a, addr: './${PICO_TEST_UNSET}'}]", "is not set"),
        ("addr: 'tcp://db:1', routes: [{path: /a, addr: 2}]", "only to HTTP"),
        ("addr: 1, spa: true", "only to a folder"),
    ] {
        let file =
            folder.write("agent.yaml", &format!("listeners: [{{endpoint: a, {listeners}}}]"));
        assert_refused(on, &["agent", "start", "--config", &file], why);
    }
}
