//! Runs the examples in the README and in `docs`.
//!
//! Each section of a page runs in its own shell, directory and network namespace, so all ports are
//! free and `pico.example.com` resolves to the local machine. The language of a code block
//! determines how it is checked:
//!
//! - `sh`: commands, run in order. Each must exit with status 0, except that a [long-running
//!   command](STAYING) must print its readiness message.
//! - `text`: the expected output of the preceding command. `…` matches any number of words. Within
//!   a word, everything from the first digit on is ignored.
//! - `yaml`: a file, named by a comment on its first line. Unless it is a list, it must pass `pico
//!   config check`. If its name ends with `.case.yaml`, it must be a valid case of `pico-sim`.
//!   The section's directory stands in for `/etc/pico`.
//! - `rust`: a program, which `cargo test` runs as a doctest of `pico-tests`.
//! - `toml`, `json`, `python`, `promql`: fragments, which are not checked.
//! - `console`: a transcript that takes too long to reproduce, which is not checked.
//!
//! An HTML comment in a page is a setup command that is hidden from readers.
#![cfg(unix)]

use pico_support::e2e::{Process, TOKIO, skip_without};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;

/// The prefixes of long-running commands, each with the text that the command prints when it is
/// ready.
const STAYING: [(&str, &str); 8] = [
    ("pico server", r#""ready""#),
    ("pico agent", " online "),
    ("pico http", " online "),
    ("pico tcp", " online "),
    ("pico udp", " online "),
    ("pico forward", r#""forwarding""#),
    ("pico cluster", "quit"),
    ("python3 -m http.server", "Serving"),
];

/// A shell prelude that emulates three machines with three IP addresses. Its `machine` function
/// selects the address of the next server. `newcomer` stands in for DNS, for the CA and for what a
/// reader types into `pico init` and `pico login`. The `pico` binary is already built and on the
/// `PATH`.
const SETUP: &str = r#"
set -e
ip link set lo up
for n in 1 2 3; do
  ip address add 10.0.0.$n dev lo
  echo "10.0.0.$n pico.example.com"
done >hosts
echo 127.0.0.1 localhost >>hosts
mount --bind hosts /etc/hosts
set +e
export PATH=$PWD/bin:$PATH PYTHONUNBUFFERED=1 NO_COLOR=1 PICO_CONFIG_DIR=$PWD/config
export XDG_STATE_HOME=$PWD/default-state
machine() {
  export PICO_PROXY_BIND_ADDR=$1:8001 PICO_UPSTREAM_BIND_ADDR=$1:8002 PICO_ADMIN_BIND_ADDR=$1:8003
}
newcomer() {
  echo 10.0.0.1 example.com >>hosts
  pico cert server example.com '*.example.com'
  export PICO_PROXY_TLS_CERT=example.com.pem PICO_PROXY_TLS_KEY=example.com.key
  export PICO_ACME_DIRECTORY=https://127.0.0.1:1/
  pico() {
    case $* in
      init*) command pico "$@" --accept-terms ;;
      login) command pico invite alice | command pico login ;;
      *) command pico "$@" ;;
    esac
  }
}
cargo() {
  if [ "$1 $2" = "run --" ]; then pico "${@:3}"; fi
}
"#;

#[test]
fn documented_commands_run_and_print_the_documented_output() {
    for program in ["python3", "curl"] {
        if Command::new(program).arg("--version").stdout(Stdio::null()).status().is_err() {
            return skip_without(program);
        }
    }
    let able = alone().args(["-c", "ip link set lo up"]).status();
    if !able.is_ok_and(|status| status.success()) {
        return skip_without("namespaces");
    }
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
    let docs = fs::read_dir(root.join("docs")).expect("the docs directory is readable");
    let docs = docs.map(|entry| entry.expect("the path is readable").path());
    thread::scope(|scope| {
        for page in docs.filter(|path| path.is_file()).chain([root.join("README.md")]) {
            scope.spawn(move || play(&page));
        }
    });
}

/// Returns a shell in new namespaces. When it exits, all processes that it started are killed.
fn alone() -> Command {
    let mut command = Command::new("unshare");
    command.args(["-rmnpf", "--mount-proc", "--kill-child", "bash"]);
    command
}

/// One step of the examples in a section.
enum Step {
    Type(String),
    /// A setup command from an HTML comment, which is hidden from readers.
    Prepare(String),
    Print(String),
    Write(String),
}

fn play(page: &Path) {
    let text = fs::read_to_string(page).expect("the path is readable");
    let name = page.file_stem().expect("a name").to_string_lossy();
    for section in format!("\n{text}").split("\n## ") {
        let title = format!("{name}: {}", section.lines().next().unwrap_or_default());
        let steps = steps(section, &title);
        if steps.is_empty() {
            continue;
        }
        let mut shell = Shell::start(&title);
        let mut steps = steps.into_iter().peekable();
        while let Some(step) = steps.next() {
            match step {
                Step::Type(command) => {
                    shell.run(&command);
                    // curl exits with 0 even for an error response, so detect Pico's error body.
                    let failed = shell.said().contains("request_id");
                    let is_shown = matches!(steps.peek(), Some(Step::Print(_)));
                    assert!(!failed || is_shown, "{title}: {command}\n{}", shell.said());
                }
                Step::Prepare(command) if command.starts_with("curl") => shell.run(&command),
                Step::Prepare(command) => shell.start_or_finish(&command),
                Step::Print(shown) => shell.expect(&shown),
                Step::Write(file) => shell.write(&file),
            }
        }
        shell.run("true");
    }
}

fn steps(section: &str, title: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut lines = section.lines();
    while let Some(line) = lines.next() {
        if let Some(hidden) = line.strip_prefix("<!-- ").and_then(|l| l.strip_suffix(" -->")) {
            steps.push(Step::Prepare(hidden.to_owned()));
        }
        let Some(language) = line.strip_prefix("```") else { continue };
        let block: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
        let block = block.join("\n");
        match language {
            "sh" => {
                let commands = block.replace("\\\n", "");
                steps.extend(commands.lines().map(|line| Step::Type(line.to_owned())));
            }
            "text" => steps.push(Step::Print(block)),
            "yaml" => steps.push(Step::Write(block)),
            "rust" | "go" | "toml" | "console" | "json" | "python" | "promql" => {}
            _ => panic!("{title}: no check exists for a {language:?} block"),
        }
    }
    steps
}

struct Shell {
    process: Process,
    folder: PathBuf,
    /// The readiness messages that long-running commands have not printed yet.
    awaited: Vec<&'static str>,
}

impl Shell {
    fn start(name: &str) -> Self {
        let folder: String = name.chars().filter(char::is_ascii_alphanumeric).collect();
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("pages").join(folder);
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir_all(folder.join("bin")).expect("a folder");
        symlink(TOKIO.path(), folder.join("bin/pico")).expect("a link");
        symlink(env!("CARGO_BIN_EXE_test-pico-sim"), folder.join("bin/pico-sim")).expect("a link");
        let mut process = Process::start_with_input(name, alone().current_dir(&folder));
        process.tell(SETUP);
        Self { process, folder, awaited: Vec::new() }
    }

    /// Waits until all long-running commands are ready, then runs `command`. A `pico server`
    /// command starts without waiting, because nodes wait for each other.
    fn run(&mut self, command: &str) {
        if !self.awaited.is_empty() && !command.starts_with("pico server") {
            self.wait("all commands to be ready", |_, awaited| awaited.is_empty().then_some(()));
        }
        self.start_or_finish(command);
    }

    fn start_or_finish(&mut self, command: &str) {
        if let Some((_, word)) = STAYING.iter().find(|(begin, _)| command.starts_with(begin)) {
            self.process.tell(&format!("{command} 2>&1 &"));
            return self.awaited.push(word);
        }
        let ends = format!("{{ {command}\n}} >said 2>&1 </dev/null; echo \"ended with $?\"");
        self.process.tell(&ends);
        let status = self.wait("the command to exit", |line, _| {
            line.strip_prefix("ended with ").map(str::to_owned)
        });
        assert_eq!(status, "0", "{command}\n{}", self.said());
    }

    /// Waits for an output line for which `found` returns a value, and tracks readiness messages in
    /// the meantime. `found` also receives the readiness messages that are still outstanding.
    fn wait<T>(&mut self, what: &str, found: impl Fn(&str, &[&str]) -> Option<T>) -> T {
        let awaited = RefCell::new(&mut self.awaited);
        self.process.wait_for_next(what, |line| {
            let mut awaited = awaited.borrow_mut();
            // Python writes its newline separately, so two commands can share a line.
            let messages: BTreeSet<_> =
                awaited.iter().copied().filter(|word| line.contains(word)).collect();
            for message in messages {
                let at = awaited.iter().position(|word| *word == message);
                awaited.remove(at.expect("the message is awaited"));
            }
            found(line, &awaited)
        })
    }

    fn said(&self) -> String {
        fs::read_to_string(self.folder.join("said")).unwrap_or_default()
    }

    fn expect(&self, shown: &str) {
        let said = self.said();
        let [shown_words, said_words] =
            [shown, &said].map(|text| text.split_whitespace().collect::<Vec<_>>());
        assert!(
            fits(&shown_words, &said_words),
            "documented output:\n{shown}\nactual output:\n{said}"
        );
    }

    fn write(&mut self, text: &str) {
        let name = text.lines().next().and_then(|line| line.strip_prefix("# "));
        let name = name.unwrap_or("unnamed.yaml");
        fs::write(self.folder.join(name), text.replace("/etc/pico/", ""))
            .expect("the file is writable");
        if name.ends_with(".case.yaml") {
            self.start_or_finish(&format!("pico-sim run {name} --deployment --show"));
        } else if !text.lines().any(|line| line.starts_with("- ")) {
            self.start_or_finish(&format!("pico config check {name}"));
        }
    }
}

fn fits(shown: &[&str], said: &[&str]) -> bool {
    match shown {
        [] => said.is_empty(),
        ["…", rest @ ..] => (0..=said.len()).any(|at| fits(rest, &said[at..])),
        [word, rest @ ..] => said.split_first().is_some_and(|(first, said)| {
            let fixed = word.split(|sign: char| sign.is_ascii_digit()).next().unwrap_or_default();
            (word == first || fixed != *word && first.starts_with(fixed)) && fits(rest, said)
        }),
    }
}
