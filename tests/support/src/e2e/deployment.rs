//! Makes the processes of a test resemble a deployment from `pico init`.
//!
//! A server without any configuration is a trial server, which admits local clients to endpoints
//! that nobody has declared. Tests must not depend on that grant. Their servers therefore have a
//! state directory and require tokens from agents, and their agents are declared public.
//!
//! The settings are environment variables, and are omitted where a test has its own.

use super::{ASYNC_STD, Process, TOKIO};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{env, fs};

/// The key of the upstream port, unless a test sets its own.
const KEY: &str = "ZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXp7fH1+f4CBgoM=";

/// A token that the upstream port accepts for all endpoints until the year 2100. Its subject is
/// `tester`. The proxy port also accepts it from TCP clients, unless that port has its own keys.
pub const TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJhdWQiOlsicGljby11cHN0cmVhbSIsInBpY28tcHJveHkiX\
    Swic3ViIjoidGVzdGVyIiwiZW5kcG9pbnRzIjpbIioiXSwiaWF0IjoxNzAwMDAwMDAwLCJleHAiOjQxM\
    DI0NDQ4MDB9.xaOVsaQ-0fARljCRLxJsXeAsUEcxOCZchAyWxkFi8Mo";

/// The settings that protect an endpoint, and so conflict with a declaration as public.
const PROTECTIONS: [&str; 8] = [
    "--private",
    ".private",
    "private:",
    "--allow",
    ".allow",
    "allow:",
    "--basic-auth",
    "users-file",
];

/// The settings that give a token to an agent or to `pico forward`.
const TOKEN_SETTINGS: [&str; 5] = ["connect.token", "--token", "authtoken", "token:", "token-file"];

/// Whether one of the binaries is release 0.1.6, which behaves like today's only at security level
/// 3. All nodes then get that setting, because they compare it.
static RUNS_RELEASE_WITH_LEVELS: LazyLock<bool> = LazyLock::new(|| {
    let mut selected =
        [&TOKIO, &ASYNC_STD].into_iter().filter(|on| env::var_os(on.variable).is_some());
    selected.any(|on| on.run_bare(&["--version"]).wait().stdout.concat().contains(" 0.1.6"))
});

/// Starts a `pico` command after [`add_settings`]. Use [`Process::start`] to run a command unchanged.
pub fn deploy(command: &mut Command) -> Process {
    let files = add_settings(command);
    let args: Vec<_> = command.get_args().map(|arg| arg.to_string_lossy()).collect();
    let mut process = Process::start(&args.join(" "), command);
    process.files = files;
    process
}

/// Adds the settings of the deployment to a `pico` command that already has its arguments. Returns
/// the files of a server, which must outlive its process.
///
/// A server with `--config` is unchanged, because variables would override its file.
pub fn add_settings(command: &mut Command) -> Option<TempDir> {
    let args: Vec<String> =
        command.get_args().map(|arg| arg.to_string_lossy().into_owned()).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    // Skip a wrapper, such as a shell script, that receives the path of the binary as an argument.
    let is_binary = |arg: &&str| [&TOKIO, &ASYNC_STD].iter().any(|on| on.path() == Path::new(arg));
    let args = &args[args.iter().position(is_binary).map_or(0, |at| at + 1)..];
    let settings = Settings::read(command, args);
    match args {
        ["server", ..] if !settings.has_any(&["--config"]) => {
            return Some(configure_server(command, &settings));
        }
        ["http", ..] | ["agent", "http" | "start", ..] => {
            add_token(command, &settings, "PICO_CONNECT_TOKEN");
            if !settings.has_any(&PROTECTIONS) {
                command.env("PICO_SERVICE_ACCESS_PUBLIC", "true");
            }
        }
        ["agent" | "tcp" | "udp", ..] => add_token(command, &settings, "PICO_CONNECT_TOKEN"),
        ["forward", ..] => add_token(command, &settings, "PICO_TOKEN"),
        _ => {}
    }
    None
}

/// Each start gets a new state directory, so a restarted node has no state unless the test sets
/// `--state-dir`.
fn configure_server(command: &mut Command, settings: &Settings) -> TempDir {
    let files = TempDir::new();
    if *RUNS_RELEASE_WITH_LEVELS {
        command.env("PICO_SECURITY_LEVEL", "3");
    }
    if !settings.has_any(&["state-dir"]) {
        command.env("PICO_STATE_DIR", files.0.join("state"));
    }
    if !settings.has_any(&["upstream.auth.", "upstream.tls.client-ca"]) {
        let keys = files.0.join("tokens.keys");
        fs::write(&keys, KEY).expect("the key file can be written");
        #[cfg(unix)]
        fs::set_permissions(&keys, std::os::unix::fs::PermissionsExt::from_mode(0o600))
            .expect("the key file can be made private");
        command.env("PICO_UPSTREAM_AUTH_KEYS_FILE", keys);
    }
    files
}

fn add_token(command: &mut Command, settings: &Settings, variable: &str) {
    if !settings.has_any(&TOKEN_SETTINGS) {
        command.env(variable, TOKEN);
    }
}

/// The text of a command's arguments and of its configuration file.
struct Settings(String);

impl Settings {
    fn read(command: &Command, args: &[&str]) -> Self {
        let mut text = args.join(" ");
        if let Some([_, file]) = args.windows(2).find(|pair| pair[0] == "--config") {
            let directory = command.get_current_dir().unwrap_or(Path::new("."));
            text += &fs::read_to_string(directory.join(file)).unwrap_or_default();
        }
        Self(text)
    }

    fn has_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.0.contains(name))
    }
}

/// A directory that is removed on drop.
#[derive(Debug)]
pub struct TempDir(PathBuf);

impl TempDir {
    fn new() -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let path = env::temp_dir().join(format!("pico-e2e-{}-{number}", std::process::id()));
        // A killed test with the same process ID may have left its state behind.
        let _ = fs::remove_dir_all(&path);
        fs::create_dir(&path).expect("a temporary directory can be created");
        Self(path)
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
