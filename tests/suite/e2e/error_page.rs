//! Tests of the operator's error page (`proxy.error-page`).
#![cfg(unix)]

use crate::tokens::Folder;
use pico_support::e2e::{Runtime, Server, until};

pico_support::once!(the_template_is_validated_and_reloaded);

fn the_template_is_validated_and_reloaded(on: &'static Runtime) {
    let folder = Folder::new();
    let file = folder.write("page.html", "\n{{cod}}");
    let ended = on.run(&["server", "--proxy.error-page", &file]).wait();
    assert_eq!(ended.status.code(), Some(2), "{ended:?}");
    assert!(ended.stderr.concat().contains("line 2: unknown placeholder"), "{ended:?}");

    folder.write("page.html", "first {{code}}");
    let mut server = Server::start(on, &["--proxy.error-page", &file]);
    let page = |server: &Server| {
        let mut client = server.client();
        client.head("GET", "/", "nobody", "sec-fetch-mode: navigate\r\n");
        client.response("GET").text()
    };
    assert_eq!(page(&server), "first no_upstream");
    folder.write("page.html", "second {{status}}");
    server.process.hang_up();
    until("the new page", || page(&server) == "second 502");
    folder.write("page.html", "");
    server.process.hang_up();
    let is_warning = |line: &str| line.contains("cannot reload proxy.error-page").then_some(());
    server.process.wait_for("the warning", is_warning);
    assert_eq!(page(&server), "second 502");
}
