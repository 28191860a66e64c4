//! Tests a node whose wall clock jumps while it runs (`spec/tokens.md`).
#![cfg(target_os = "linux")]

use crate::tokens::{Folder, KEY, own};
use pico_support::e2e::{Pair, Server, Service, skip_without, until};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

pico_support::once!(
    #[ignore = "slow"]
    tokens_are_verified_again_after_a_wall_clock_jump,
);

const LIBRARY_NAME: &str = "time_of_day.so";

/// Builds an `LD_PRELOAD` library that shifts a process's wall clock. Returns `None` if compiling
/// it fails, for example because there is no C compiler.
pub(crate) fn library(folder: &Path) -> Option<PathBuf> {
    let from = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/time_of_day.c");
    let to = folder.join(LIBRARY_NAME);
    let compiler = env::var_os("CC").unwrap_or_else(|| "cc".into());
    let made = Command::new(compiler).args(["-shared", "-fPIC", from, "-o"]).arg(&to).status();
    made.is_ok_and(|status| status.success()).then_some(to)
}

/// Makes `command` load `library`. `LD_PRELOAD` gets only the file's name, because the variable
/// cannot hold a path with a space.
pub(crate) fn preload<'a>(command: &'a mut Command, library: &Path) -> &'a mut Command {
    let directory = library.parent().expect("the library has a parent directory");
    command.env("LD_LIBRARY_PATH", directory).env("LD_PRELOAD", LIBRARY_NAME)
}

fn tokens_are_verified_again_after_a_wall_clock_jump(on: Pair) {
    let folder = Folder::new();
    let (keys, ahead) = (folder.write("keys", KEY), folder.write("ahead", "0"));
    let near = Path::new(&ahead).parent().expect("the file has a parent directory");
    let Some(library) = library(near) else { return skip_without("cc") };
    let set = |seconds: &str| {
        // Replace the file atomically, so that the server never reads a partial value.
        let next = folder.write("next", seconds);
        fs::rename(next, &ahead).expect("the file can be renamed");
    };
    let mut command = on.server.command();
    preload(&mut command, &library).env("SECONDS_AHEAD", &ahead);
    let ask_for_tokens = ["--proxy.auth.keys-file", &keys, "--upstream.auth.keys-file", &keys];
    // Use one worker, so that every request reaches the worker that has cached the tokens.
    let server = Server::start_as(command, &[&ask_for_tokens[..], &["--workers", "1"]].concat());
    let (service, url) = (Service::start("one"), format!("http://{}", server.upstream));
    let token = folder.write("token", &own("pico-upstream", &["web"], 600));
    let target = service.target();
    let agent = ["agent", "http", "web", &target, "--connect.url", &url];
    let mut agent = on.agent.run(&[&agent[..], &["--connect.token-file", &token]].concat());
    agent.wait_for("the agent to come online", |line| line.contains(" online ").then_some(()));
    let shown = format!("authorization: Bearer {}\r\n", own("pico-proxy", &["web"], 600));
    let ask = || {
        let mut client = server.client();
        client.head("GET", "/", "web", &shown);
        client.response("GET").status
    };
    assert_eq!(ask(), 200);
    for wrong in ["3600", "-3600"] {
        set(wrong);
        if wrong == "3600" {
            until("401", || ask() == 401);
            agent.wait_for_next("the agent to go offline", |line| {
                line.contains(" offline ").then_some(())
            });
        } else {
            // A token without a start time is still valid when the clock is set back.
            agent.wait_for_next("the agent to reconnect", |line| {
                line.contains(" online ").then_some(())
            });
        }
    }
    until("200", || ask() == 200);
}
