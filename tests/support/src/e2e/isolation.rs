//! Isolates a test from the machine: from its network, and from the developer's profiles.
//!
//! Agents and nodes keep dialing a peer that has exited. On a shared network the system can give
//! that peer's port to another test, which then receives connections that it does not expect. In a
//! namespace, no other test or program can take a port or connect to one.

use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::{env, thread};

/// Set in the child process, which runs the test itself. Set it by hand to run tests in the test
/// program's own process and network, for example under a debugger.
const IN_PROCESS: &str = "PICO_TEST_IN_PROCESS";

/// Set in a child process that has a network namespace of its own.
const IN_NAMESPACE: &str = "PICO_TEST_IN_NAMESPACE";

/// Runs `test` in a new process whose network has only a loopback interface.
///
/// The process is the current test program, started again with the name of the calling test. Code
/// before this call therefore runs twice, the first time with the machine's network. Where
/// namespaces are unavailable, `test` runs directly and relies on
/// [`reserved_address`](super::reserved_address).
pub fn isolated(test: impl FnOnce()) {
    if env::var_os(IN_PROCESS).is_some() {
        return test();
    }
    if !*HAS_NAMESPACES {
        super::assert_not_promised("namespaces");
        return test();
    }
    let thread = thread::current();
    let name = thread.name().expect("the test harness names each thread after its test");
    let output = in_namespace()
        .arg(env::current_exe().expect("the test program has a path"))
        .args(["--exact", name, "--include-ignored", "--nocapture"])
        .env(IN_PROCESS, "1")
        .env(IN_NAMESPACE, "1")
        .output()
        .expect("unshare starts");
    let stdout = String::from_utf8_lossy(&output.stdout);
    print!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "the isolated test failed ({}), see above", output.status);
    assert!(stdout.contains("test result: ok. 1 passed"), "no test is named {name}");
}

/// Runs `ip` with each list of arguments in the namespace of an [`isolated`] test. Returns `false`
/// if the test must be skipped, because it has no namespace or no IPv6.
pub fn configure_network(commands: &[&str]) -> bool {
    if env::var_os(IN_NAMESPACE).is_none() {
        super::skip_without("namespaces");
        return false;
    }
    if std::net::UdpSocket::bind("[::1]:0").is_err() {
        super::skip_without("IPv6");
        return false;
    }
    for arguments in commands {
        let status = Command::new("ip").args(arguments.split(' ')).status().expect("ip starts");
        assert!(status.success(), "ip {arguments} failed");
    }
    true
}

/// Keeps `command` and its children from using or changing the profiles and the state of the user
/// who runs the tests. A test that logs in sets `PICO_CONFIG_DIR` itself.
pub fn hide_profiles(command: &mut Command) -> &mut Command {
    // The directory cannot be created, so no test can leave a profile for another.
    let hidden = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml/no-profiles");
    let is_inherited = |command: &Command, name| command.get_envs().all(|(set, _)| set != name);
    for name in ["PICO_CONFIG_DIR", "XDG_STATE_HOME"] {
        if is_inherited(command, name) {
            command.env(name, hidden);
        }
    }
    if is_inherited(command, "PICO_PROFILE") {
        command.env_remove("PICO_PROFILE");
    }
    command
}

static HAS_NAMESPACES: LazyLock<bool> =
    LazyLock::new(|| in_namespace().arg("true").output().is_ok_and(|it| it.status.success()));

/// Returns a command that runs its arguments in a new network namespace.
fn in_namespace() -> Command {
    let mut command = Command::new("unshare");
    command.args([
        "--map-root-user",
        "--net",
        "sh",
        "-c",
        r#"ip link set lo up && exec "$@""#,
        "sh",
    ]);
    hide_profiles(&mut command).stdin(Stdio::null());
    command
}
