//! Tests of an agent that serves a folder (`spec/agent.md`).
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::tokens::Folder;
use pico_support::e2e::{Agent, Process, Response, Runtime, Server, TOKEN, deploy, until};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;

pico_support::once!(
    files_index_pages_and_listings_are_served,
    hidden_special_and_outside_files_are_not_served,
    pages_need_no_extension_and_missing_files_get_the_404_page,
    single_page_app_gets_its_index_for_pages_but_not_for_assets,
    a_stalled_download_blocks_nothing_and_a_truncated_file_fails,
    paused_downloads_use_up_neither_descriptors_nor_threads,
    config_reload_adds_a_password_protected_folder,
    files_that_the_settings_name_are_neither_served_nor_listed,
    invalid_folder_path_or_option_is_an_error,
    folders_are_served_whenever_they_exist,
    listings_sort_naturally_and_errors_have_a_code,
);

/// A folder named `public`, next to a file named `secret`, and an agent that serves it as `a`.
struct Site {
    server: Server,
    root: PathBuf,
    _agent: Agent,
    _parent: Folder,
}

impl Site {
    fn start(on: &Runtime, files: &[(&str, &str)]) -> Self {
        Self::with(on, files, &[])
    }

    fn with(on: &Runtime, files: &[(&str, &str)], flags: &[&str]) -> Self {
        let (server, parent) = (Server::start(on, &[]), Folder::new());
        let root = PathBuf::from(parent.write("secret", "secret")).with_file_name("public");
        for (name, text) in files {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::write(root.join(name), text).unwrap();
        }
        let agent = Agent::with(on, server.upstream, "a", root.to_str().unwrap(), flags);
        Self { server, root, _agent: agent, _parent: parent }
    }

    fn ask(&self, method: &str, target: &str, headers: &str) -> Response {
        let mut client = self.server.client();
        client.head(method, target, "a", headers);
        client.response(method)
    }
}

fn files_index_pages_and_listings_are_served(on: &'static Runtime) {
    let files = [("index.html", "home"), ("a b/é <i>#.css", "0123456789"), ("a b/sub/x", "")];
    let site = Site::start(on, &files);
    let home = site.ask("GET", "/?query", "");
    assert_eq!(home.text(), "home");
    assert_eq!(home.head.get("content-type"), Some("text/html; charset=utf-8"));
    let moved = site.ask("GET", "//a%20b?x=1", "");
    assert_eq!((moved.status, moved.head.get("location")), (301, Some("/a%20b/?x=1")));
    let listing = site.ask("GET", "/a%20b/", "").text();
    let link = "<a href=\"%C3%A9%20%3Ci%3E%23.css\">é &lt;i&gt;#.css</a>";
    assert!(listing.contains(link) && listing.contains("href=\"sub/\""), "{listing}");

    let css = "/a%20b/%C3%A9%20%3Ci%3E%23.css";
    let head = site.ask("HEAD", css, "").head;
    assert_eq!(head.get("content-length"), Some("10"));
    assert_eq!(head.get("content-type"), Some("text/css; charset=utf-8"));
    let part = site.ask("GET", css, "range: bytes=2-4\r\n");
    assert_eq!((part.status, &*part.text()), (206, "234"));
    assert_eq!(part.head.get("content-range"), Some("bytes 2-4/10"));
    let beyond = site.ask("GET", css, "range: bytes=10-\r\n");
    assert_eq!((beyond.status, beyond.head.get("content-range")), (416, Some("bytes */10")));
    let since = format!("if-modified-since: {}\r\n", head.get("last-modified").unwrap());
    let tagged = format!("if-none-match: {}\r\n", head.get("etag").unwrap());
    assert_eq!([&since, &tagged].map(|it| site.ask("GET", css, it).status), [304, 304]);
    fs::write(site.root.join(files[1].0), "new").unwrap();
    assert_eq!(site.ask("GET", css, &tagged).text(), "new");

    let put = site.server.client().call("PUT", "/index.html", "a", "defaced");
    assert_eq!((put.status, put.head.get("allow")), (405, Some("GET, HEAD")));
    assert_eq!(site.ask("GET", "/index.html", "").text(), "home");
}

fn listings_sort_naturally_and_errors_have_a_code(on: &'static Runtime) {
    let names = ["9", "010", "apple", "IMG2.png", "img10.png", "Zebra"];
    let site = Site::start(on, &names.map(|name| (name, "")));
    let listing = site.ask("GET", "/", "").text();
    let listed = listing.split("<a href=\"").skip(1).filter_map(|rest| rest.split('"').next());
    assert_eq!(listed.collect::<Vec<_>>(), names);

    let check = |method, status, code: &str| {
        let json = site.ask(method, "/missing", "x-request-id: id-1\r\n");
        assert_eq!((json.status, &*json.code()), (status, code));
        assert!(json.text().contains("id-1") && json.head.get("x-pico-error").is_none());
        let page = site.ask(method, "/missing", "sec-fetch-mode: navigate\r\n");
        assert!(page.text().contains(&format!("<dd>{status} {code}</dd>")), "{}", page.text());
    };
    check("GET", 404, "not_found");
    check("DELETE", 405, "method_not_allowed");
    fs::remove_dir_all(&site.root).unwrap();
    check("GET", 503, "folder_unavailable");
}

fn hidden_special_and_outside_files_are_not_served(on: &'static Runtime) {
    let site = Site::start(on, &[(".env", "secret"), (".git/config", "secret"), ("d/ok", "ok")]);
    let links = [
        ("alias", "d/ok"),
        ("out", "../secret"),
        ("up", ".."),
        ("env", ".env"),
        ("git", ".git"),
        ("index.html", "../secret"),
        ("cycle", "cycle"),
    ];
    for (name, to) in links {
        symlink(to, site.root.join(name)).unwrap();
    }
    let made = std::process::Command::new("mkfifo").arg(site.root.join("fifo")).status();
    assert!(made.unwrap().success());
    // The path may be too long for a socket. It is then missing, which gives the same response.
    let _socket = UnixListener::bind(site.root.join("socket"));
    let long = format!("/{}", "x".repeat(300));
    let targets = "/.env /%2eenv /.git/config /../secret /%2e%2e/secret /d/..%2f..%2fsecret /d%2fok \
        /..\\secret /d/%5c../ok /d/ok%00 /d/ok/ /d/ok/x /%ff /out /up /up/secret /up/public/d/ok \
        /env /git/config /index.html /cycle /fifo /socket /missing";
    for target in targets.split(' ').chain([&*long]) {
        let response = site.ask("GET", target, "");
        assert_eq!((response.status, &*response.code()), (404, "not_found"), "{target}");
    }
    assert_eq!(site.ask("GET", "/alias", "").text(), "ok");
    let listing = site.ask("GET", "/", "").text();
    let listed = listing.split("<a href=\"").skip(1).filter_map(|rest| rest.split('"').next());
    assert_eq!(listed.collect::<Vec<_>>(), ["d/", "alias"]);
}

fn pages_need_no_extension_and_missing_files_get_the_404_page(on: &'static Runtime) {
    let names = "404.html about.html blog.html blog/first.html shop.html shop/index.html v1.2.html \
        .env.html .well-known/security.txt .well-known/.env blog/.well-known/a";
    let site = Site::start(on, &names.split(' ').map(|name| (name, name)).collect::<Vec<_>>());
    symlink("../secret", site.root.join("out.html")).unwrap();
    for (target, file) in [
        ("/about?a", "about.html"),
        ("/blog", "blog.html"),
        ("/blog/first", "blog/first.html"),
        ("/shop/", "shop/index.html"),
        ("/v1.2", "v1.2.html"),
        ("/.well-known/security.txt", ".well-known/security.txt"),
    ] {
        let response = site.ask("GET", target, "");
        assert_eq!((response.status, &*response.text()), (200, file), "{target}");
    }
    assert_eq!(site.ask("GET", "/shop", "").head.get("location"), Some("/shop/"));
    let html = Some("text/html; charset=utf-8");
    assert_eq!(site.ask("HEAD", "/about", "").head.get("content-type"), html);
    let missing = "/missing /about/ /out /.env /.well-known/.env /blog/.well-known/a \
        /.well-known/../about";
    for target in missing.split(' ') {
        let response = site.ask("GET", target, "range: bytes=0-1\r\nif-none-match: *\r\n");
        assert_eq!((response.status, &*response.text()), (404, "404.html"), "{target}");
        assert_eq!(response.head.get("content-type"), html);
    }
}

fn single_page_app_gets_its_index_for_pages_but_not_for_assets(on: &'static Runtime) {
    let files = [("index.html", "app"), ("assets/app.js", "js"), ("about.html", "about")];
    let site = Site::with(on, &files, &["--spa"]);
    let (browser, any) = ("accept: text/html,*/*;q=0.8\r\n", "accept: */*\r\n");
    let missing = "not_found";
    for (target, headers, text) in [
        ("/settings/profile?a.js", browser, "app"),
        ("/users/ann.lee", browser, "app"),
        ("/assets", browser, "app"),
        ("/assets/", browser, "app"),
        ("/settings", any, "app"),
        ("/settings", "", "app"),
        ("/about", browser, "about"),
        ("/assets/app.js", any, "js"),
        ("/assets/old.js", any, missing),
        ("/assets/old.JS", browser, missing),
        ("/model.glb", any, missing),
        ("/avatar", "accept: image/webp,*/*\r\n", missing),
        ("/api/users", "accept: application/json, */*\r\n", missing),
        ("/api/users", "accept: */*\r\nsec-fetch-dest: empty\r\n", missing),
        ("/.env", browser, missing),
        ("/.well-known/openid-configuration", browser, missing),
    ] {
        let response = site.ask("GET", target, headers);
        let found = if text == missing { response.code() } else { response.text() };
        assert_eq!(found, text, "{target} {headers}");
        assert_eq!(response.status, if text == missing { 404 } else { 200 });
    }
}

fn a_stalled_download_blocks_nothing_and_a_truncated_file_fails(on: &'static Runtime) {
    let site = Site::start(on, &[("small", "small")]);
    let sparse = File::create(site.root.join("large")).unwrap();
    sparse.set_len(5 << 30).unwrap();
    let mut client = site.server.client();
    client.head("GET", "/large", "a", "");
    let head = client.response_head();
    assert_eq!(head.get("content-length"), Some("5368709120"));
    assert_eq!(site.ask("GET", "/small", "").text(), "small");
    assert_eq!(site.ask("GET", "/large", "range: bytes=5368709117-\r\n").body, [0; 3]);
    sparse.set_len(0).unwrap();
    // The agent has read little of the file, so the rest cannot arrive.
    let copied = io::copy(&mut client.body(&head, "GET").take(1 << 28), &mut io::sink());
    assert!(copied.is_err(), "{copied:?}");
}

fn paused_downloads_use_up_neither_descriptors_nor_threads(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let folder = Folder::new();
    let text = "0123456".repeat(100_000);
    folder.write("text", &text);
    File::create(folder.0.join("large")).unwrap().set_len(1 << 30).unwrap();
    let mut command = on.command_with_descriptor_limit(64);
    command.args(["agent", "http", "a"]).arg(&folder.0);
    command.args(["--connect.url", &format!("http://{}", server.upstream)]);
    let agent = deploy(&mut command);
    let get = || server.client().call("GET", "/text", "a", "");
    until("the folder", || get().status == 200);
    let pause = |_| {
        let mut client = server.client();
        client.head("GET", "/large", "a", "");
        assert_eq!(client.response_head().get("content-length"), Some("1073741824"));
        client
    };
    let _paused: Vec<_> = (0..70).map(pause).collect();
    assert!(get().body.iter().eq(text.as_bytes()));
    if let Ok(threads) = fs::read_dir(format!("/proc/{}/task", agent.id())) {
        assert!(threads.count() < 40);
    }
}

fn config_reload_adds_a_password_protected_folder(on: &'static Runtime) {
    let (server, one, two) = (Server::start(on, &[]), Folder::new(), Folder::new());
    let (first, second) = (one.write("f", "one"), two.write("f", "two"));
    let users = one.write(".users", "ann:one\n");
    let [first, second] = [&first, &second].map(|file| file.strip_suffix("/f").unwrap());
    let upstream = server.upstream;
    let before = format!(
        "connect.url: http://{upstream}\nconnect.token: {TOKEN}\n\
        listeners:\n- {{endpoint: a, addr: {first}, access.public: true}}\n"
    );
    let config = one.write(".agent.yaml", &before);
    let _agent = on.run_bare(&["agent", "start", "--config", &config, "--watch"]);
    let get = |endpoint, headers| {
        let mut client = server.client();
        client.head("GET", "/f", endpoint, headers);
        client.response("GET")
    };
    until("the first folder", || get("a", "").text() == "one");
    let item = format!("- {{endpoint: b, addr: {second}, access: {{users-file: {users}}}}}\n");
    one.write(".agent.yaml", &(before + &item));
    until("the second folder", || get("b", "").code() == "unauthenticated");
    assert_eq!(get("b", "authorization: Basic YW5uOm9uZQ==\r\n").text(), "two");
    assert_eq!(get("a", "").text(), "one");
    let page = get("b", "sec-fetch-mode: navigate\r\n");
    assert!(page.text().contains("<h1>Sign-in required"), "{page:?}");
    assert!(page.head.get("www-authenticate").is_some_and(|value| value.starts_with("Basic")));
}

fn files_that_the_settings_name_are_neither_served_nor_listed(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let folder = Folder::new();
    let path = |name: &str| folder.0.join(name);
    fs::create_dir_all(path("config/profiles")).unwrap();
    folder.write("page", "page");
    folder.write("token", TOKEN);
    folder.write("users", "ann:one\n");
    folder.write("config/profiles/unused.json", "{}");
    symlink("token", path("symbolic")).unwrap();
    fs::hard_link(path("users"), path("hard")).unwrap();
    let config = |users: &str| {
        let text = format!(
            "connect: {{url: 'http://{}', token-file: symbolic}}\naccess-log.file: log\n\
             listeners:\n- {{endpoint: a, addr: ., access.public: true}}\n\
             - {{endpoint: {users}, addr: ., access.users-file: {users}}}\n",
            server.upstream
        );
        folder.write("agent.yaml", &text);
    };
    config("users");
    let mut command = on.command();
    command.args(["agent", "start", "--config", "agent.yaml", "--watch"]);
    command.current_dir(&folder.0).env("PICO_CONFIG_DIR", path("config"));
    let agent = Process::start("agent", &mut command);
    let get = |target: &str| server.client().call("GET", target, "a", "");
    let assert_hidden = |names: &[&str]| {
        let listing = get("/").text();
        assert!(listing.contains(">page<"), "{listing}");
        for name in names {
            assert_eq!(get(&format!("/{name}")).status, 404, "{name}");
            assert!(!listing.contains(&format!(">{name}<")), "{listing}");
        }
    };
    until("the folder", || get("/page").text() == "page");
    assert_hidden(&["token", "symbolic", "users", "hard", "log", "agent.yaml"]);
    assert_hidden(&["config/profiles/unused.json"]);

    // The new files are hidden, and so are the old ones under their other names.
    folder.write("token", TOKEN);
    folder.write("users", "ann:two\n");
    fs::rename(path("agent.yaml"), path("agent.old")).unwrap();
    folder.write("others", "bob:one\n");
    assert_eq!(get("/others").status, 200);
    config("others");
    agent.hang_up();
    until("the reload", || server.client().call("GET", "/", "others", "").status == 401);
    assert_hidden(&["token", "symbolic", "users", "hard", "others", "agent.yaml", "agent.old"]);
}

fn invalid_folder_path_or_option_is_an_error(on: &'static Runtime) {
    let folder = Folder::new();
    let file = folder.write("file", "");
    let item = "listeners:\n- {endpoint: a, addr: ., host-header: rewrite}\n";
    let config = folder.write("agent.yaml", item);
    for (args, why) in [
        (["agent", "http", "a", &file], "is a file"),
        (["agent", "http", "a", "./missing"], "cannot read the folder"),
        (["agent", "start", "--config", &config], "host-header: does not apply to a folder"),
    ] {
        let ended = on.run(&args).wait();
        assert_eq!(ended.status.code(), Some(2), "{ended:?}");
        assert!(ended.stderr.concat().contains(why), "{ended:?}");
    }
}

fn folders_are_served_whenever_they_exist(on: &'static Runtime) {
    let (server, parent) = (Server::start(on, &[]), Folder::new());
    let listeners = "listeners:\n- {endpoint: a, addr: ., routes: [{path: /r, addr: ../disk}]}\n\
                     - {endpoint: b, addr: later/site}\n";
    let config = format!("connect.url: http://{}\n{listeners}", server.upstream);
    let config = PathBuf::from(parent.write("agent.yaml", &config));
    let publish = |folder: &str, text: &str| {
        fs::create_dir_all(config.with_file_name(folder)).unwrap();
        fs::write(config.with_file_name(folder).join("f"), text).unwrap();
    };
    publish("dist", "first");
    let mut command = on.command();
    command.args(["agent", "start", "--config"]).arg(&config);
    command.current_dir(config.with_file_name("dist"));
    let mut agent = deploy(&mut command);
    agent.wait_for("a warning", |line| line.contains("cannot read the folder").then_some(()));
    let get = |endpoint, path| server.client().call("GET", path, endpoint, "");
    until("the folder that exists", || get("a", "/f").text() == "first");
    assert_eq!(get("a", "/r/f").status, 503);

    fs::remove_dir_all(config.with_file_name("dist")).unwrap();
    for (folder, endpoint, path) in
        [("dist", "a", "/f"), ("disk", "a", "/r/f"), ("dist/later/site", "b", "/f")]
    {
        publish(folder, folder);
        until(folder, || get(endpoint, path).text() == folder);
    }
}
