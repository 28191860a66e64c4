//! The reference of all keys, written from their tables.

use super::key::{Key, Keys, variable};
use super::{AGENT_KEYS, SERVER_KEYS};
use std::fmt::Write as _;

/// The page on configuration, in Markdown.
pub(crate) fn reference() -> String {
    let mut page = INTRODUCTION.to_owned();
    section(&mut page, "pico server", &SERVER_KEYS);
    section(&mut page, "pico agent", &AGENT_KEYS);
    page.push_str(LISTENERS);
    #[cfg(unix)]
    section(&mut page, "pico cluster", &super::CLUSTER_KEYS);
    page
}

fn section<S: Default>(page: &mut String, title: &str, keys: &Keys<S>) {
    let _ = write!(
        page,
        "\n## `{title}`\n\n| key | variable | value | default | what |\n\
         | --- | --- | --- | --- | --- |\n"
    );
    for key in keys.rows() {
        let value = key.shape().replace('|', "\\|");
        let default = match key.default {
            "" => String::new(),
            words if words.starts_with('(') => words.trim_matches(['(', ')']).to_owned(),
            text => format!("`{text}`"),
        };
        let marks = [(key.is_list(), "list"), (keys.is_secret(key.name), "secret")];
        let marks: Vec<_> = marks.iter().filter(|(is, _)| *is).map(|(_, mark)| *mark).collect();
        let marks =
            if marks.is_empty() { String::new() } else { format!(" ({})", marks.join(", ")) };
        let _ = writeln!(
            page,
            "| `{}` | `{}` | `{value}`{marks}{} | {default} | {} |",
            key.name,
            variable(key.name),
            range(key).map(|range| format!(", {range}")).unwrap_or_default(),
            key.help.replace('|', "\\|"),
        );
    }
}

/// Which values a key takes, if not all: as it says itself when it refuses zero.
fn range<S: Default>(key: &Key<S>) -> Option<String> {
    let refusal = |zero| (key.set)(&mut S::default(), zero).err();
    let told = match key.shape().trim_end_matches("|off") {
        "DURATION" => {
            let or_off = if refusal("off").is_none() { " or `off`" } else { "" };
            return refusal("0s").map(|_| format!("above 0{or_off}"));
        }
        "NUMBER" | "SIZE" => refusal("0")?,
        "PERCENT" => refusal("0%")?,
        _ => return None,
    };
    let from = told.find(|c: char| c.is_ascii_digit())?;
    told[from..].split(',').next().map(str::to_owned)
}

const INTRODUCTION: &str = "\
# Configuration

Written by `pico config reference`; a test holds it to the program.

Every key can be given in a YAML file (`--config FILE` or `PICO_CONFIG`; keys nest at the dots), in \
the environment, and as a flag `--key`; the later of these wins. A list that is given as a flag or \
a variable replaces that of the file. In the file, `${VAR}` and `${VAR:default}` or `${VAR:-default}` stand for \
environment variables; `${VAR:?}` for one that must not be empty. A key without a value is as good as none, and so is one whose variables are empty; where the file takes one of `auth`, `tls` or `endpoints-file` from a variable, that has to be said, by `${VAR:}`. An empty `PICO_*` variable is not set, for these keys too. A line end behind a value is no part of it.

| value | written as |
| --- | --- |
| `DURATION` | `100ms`, `10s`, `1m30s`, `2h`, `1d`, `2w`, `1y`, also `1.5h`, `5min` or `30 seconds`, but no number alone; up to 100 years |
| `SIZE` | bytes, or `64KiB`, `0.5MiB`, `64kB` (64,000); `64k` and `1M` are `64KiB` and `1MiB` |
| `HOST:PORT` | an address or a name and a port; `:8001` is every interface; port 0 is any free one; in YAML, `\"[::]:8001\"` needs its quotes |
| `true\\|false` | also `yes`, `on`, `1` and `no`, `off`, `0`, in any case |
| `PERCENT` | `20%`, `0.5%` |
| `FILE` | a path; a relative one counts from the folder in which the process was started, not from that of the configuration |

A secret is never shown: not by `pico config show`, in logs, or in what is said of a mistake. Give \
it in a file of its own, so that it stands neither in the configuration nor in the list of \
processes.

`pico config check FILE` says all that is wrong with a file, each with its place, and exits with 2 \
if anything is; `pico config show server` and `pico config show agent` print what each key comes \
to be, and who said so.
";

const LISTENERS: &str = "
In the file, `listeners` is a list, each item of which is one endpoint that the agent serves:

| key of an item | value | default | what |
| --- | --- | --- | --- |
| `endpoint` | `ENDPOINT` | | The name under which clients reach it |
| `addr` | `SERVICE` | | The service: a port, HOST:PORT or a URL of http or https |
| `host-header` | `keep\\|rewrite\\|HOST` | as `service.host-header` | The `Host` that this service hears |
| `protocol` | `auto\\|http1\\|h2c\\|h2` | as `service.protocol` | What this service speaks |
| `access.methods`, `access.paths`, `access.networks`, `access.users-file` | as of \
`service.access` | as there | The same for this service alone |
| `tls.root-cas`, `tls.cert`, `tls.key`, `tls.server-name`, `tls.insecure-skip-verify` | as of \
`service.tls` | as there | The same for this service alone |
";
