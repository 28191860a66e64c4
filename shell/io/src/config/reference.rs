//! Generates the configuration reference (`spec/configuration.md`) from the key tables.

use super::agent::listener_keys::{ListenerKey, ListenerKind, Scope, Section};
use super::key::{Key, Keys};
use super::{AGENT_KEYS, FORWARD_KEYS, SERVER_KEYS};
use std::fmt::Write as _;

/// Returns the configuration reference as Markdown.
pub fn reference() -> String {
    let mut page = INTRODUCTION.to_owned();
    write_section(&mut page, "pico server", &SERVER_KEYS);
    write_section(&mut page, "pico agent", &AGENT_KEYS);
    write_listeners(&mut page);
    write_section(&mut page, "pico forward", &FORWARD_KEYS);
    page.push_str(LOCAL_PORTS);
    #[cfg(unix)]
    write_section(&mut page, "pico cluster", &super::CLUSTER_KEYS);
    page
}

fn write_section<S: Default>(page: &mut String, title: &str, keys: &Keys<S>) {
    let _ = writeln!(page, "\n## `{title}`");
    for (heading, mut rows) in keys.topics() {
        rows.retain(|key| !key.is_hidden);
        let _ = write!(
            page,
            "\n### {heading}\n\n| key | variable | value | default | description |\n\
             | --- | --- | --- | --- | --- |\n"
        );
        write_table_rows(page, keys, &rows);
    }
}

fn write_table_rows<S: Default>(page: &mut String, keys: &Keys<S>, rows: &[&Key<S>]) {
    for key in rows {
        let value = key.placeholder.replace('|', "\\|");
        let default = match key.default {
            "" => String::new(),
            words if words.starts_with('(') => words.trim_matches(['(', ')']).to_owned(),
            text => format!("`{text}`"),
        };
        let marks = [
            (key.is_list(), "list"),
            (keys.is_secret(key.name), "secret"),
            (key.is_security_setting, "security"),
        ];
        let marks: Vec<_> = marks.iter().filter(|(is, _)| *is).map(|(_, mark)| *mark).collect();
        let marks =
            if marks.is_empty() { String::new() } else { format!(" ({})", marks.join(", ")) };
        let _ = writeln!(
            page,
            "| `{}` | `{}` | `{value}`{marks}{} | {default} | {} |",
            key.name,
            key.env_var_name(),
            valid_range(key).map(|range| format!(", {range}")).unwrap_or_default(),
            key.help.replace('|', "\\|").replace('*', "\\*"),
        );
    }
}

/// Returns the valid range of a numeric key, if it has one. The range is extracted from the error
/// message that the key's parser returns for zero.
fn valid_range<S: Default>(key: &Key<S>) -> Option<String> {
    let error_for = |zero| key.set(&mut S::default(), zero).err();
    let message = match key.placeholder.trim_end_matches("|off") {
        "DURATION" => {
            let or_off = if error_for("off").is_none() { " or `off`" } else { "" };
            return error_for("0s").map(|_| format!("above 0{or_off}"));
        }
        "NUMBER" | "SIZE" => error_for("0")?,
        "PERCENT" => error_for("0%")?,
        _ => return None,
    };
    let from = message.find(|c: char| c.is_ascii_digit())?;
    message[from..].split(',').next().map(str::to_owned)
}

/// Writes the table of a listener's keys, in which the keys of most sections share one row.
fn write_listeners(page: &mut String) {
    use ListenerKind::{Tcp, Udp};
    use Section::{Access, Forwarding, Headers, Health, Tls};
    let keys = ListenerKey::agent_wide;
    let [forwarding, headers, health, access, tls] =
        [Forwarding, Headers, Health, Access, Tls].map(|section| list(keys(section), ""));
    let forwarding_defaults = list(keys(Forwarding), "service.");
    let in_routes = list(keys(Forwarding).filter(|key| key.has_scope(Scope::Route)), "");
    let own_keys = || ListenerKey::all().filter(|key| !key.has_scope(Scope::Agent));
    let folder_rows = listener_rows(own_keys().filter(|key| key.applies_to(ListenerKind::Folder)));
    let other_rows = listener_rows(own_keys().filter(|key| !key.applies_to(ListenerKind::Folder)));
    let shared_keys = || keys(Access).chain(own_keys()).chain(keys(Forwarding));
    let mut udp = list(shared_keys().filter(|key| key.applies_to(Udp)), "");
    if let Some(comma) = udp.rfind(',') {
        udp.replace_range(comma..=comma, " and");
    }
    let tcp = list(shared_keys().filter(|key| key.applies_to(Tcp) && !key.applies_to(Udp)), "");
    let _ = write!(
        page,
        "
### Listeners

In the configuration file, `listeners` is a list. Each item exposes one service as an endpoint:

| key | value | default | description |
| --- | --- | --- | --- |
| `endpoint` | `ENDPOINT` | | Endpoint name that clients use to reach the service |
| `addr` | `SERVICE` | | Address of the service: a port, HOST:PORT, an http:// or https:// URL, \
unix:PATH, or the path of a [folder](agent.md#folders) |
| `routes` | a list | | Paths that other services handle. Each \
[route](agent.md#path-routes) has a `path` and an `addr`, and optionally `strip-prefix`, `spa`, \
`host-header`, {in_routes}, `protocol`, header rules and the `tls` keys |
{folder_rows}\
| `host-header` | `keep\\|rewrite\\|HOST` | `service.host-header` | `Host` header to send to this \
service |
| {forwarding} | same as in `service` | {forwarding_defaults} | Forwarding options for this \
service only |
| {headers} | a mapping | same as in `service` | [Header rules](agent.md#header-rules) |
| `protocol` | `auto\\|http1\\|h2c\\|h2\\|tcp\\|udp` | `service.protocol` | Protocol to use with this \
service. A `tcp://` or `udp://` address implies it. A UDP listener has only {udp}, and a TCP \
listener also `proxy-protocol`, {tcp} and the health check |
| `proxy-protocol` | `off\\|v1\\|v2` | `service.proxy-protocol` | PROXY protocol header to send to \
this TCP service |
{other_rows}\
| {health} | same as in `service` | `service.health-check` and so on | Health check for this \
service only |
| {access} | same as in `service.access` | `service.access` | Access control for this service only |
| {tls} | same as in `service.tls` | `service.tls` | TLS options for this service only |
"
    );
}

/// Lists the names of keys as code, each with `prefix`.
fn list(keys: impl Iterator<Item = &'static ListenerKey>, prefix: &str) -> String {
    let names: Vec<_> = keys.map(|key| format!("`{prefix}{}`", key.name())).collect();
    names.join(", ")
}

/// Returns a table row for each key.
fn listener_rows(keys: impl Iterator<Item = &'static ListenerKey>) -> String {
    let mut rows = String::new();
    for ListenerKey { key, .. } in keys {
        let value = key.placeholder.replace('|', "\\|");
        let _ = writeln!(rows, "| `{}` | `{value}` | `{}` | {} |", key.name, key.default, key.help);
    }
    rows
}

const INTRODUCTION: &str = "\
# Configuration

This page is generated by `pico config reference`. Do not edit it by hand.

## Sources and precedence

Every key can be set in three places. Each overrides the ones before it:

1. A YAML file, named by `--config FILE` or `PICO_CONFIG`. Keys nest at the dots.
2. An environment variable, such as `PICO_PROXY_BIND_ADDR`. An empty `PICO_*` variable counts as \
unset.
3. A flag, such as `--proxy.bind-addr`.

If no file is named, `pico server` and `pico config show server` read `pico.yaml` in the working \
directory, unless it has only the keys of another command. The file must belong to the user, to root \
or to the owner of the directory. `--config /dev/null` selects no file. An unused \
`/etc/pico/pico.yaml` causes a warning.

The flag of a key marked as a list can be repeated. A list given as a flag or variable replaces \
the list in the file. Trailing line breaks are removed from values.

`pico config check FILE` reports every error in a file with its line and column, and exits with \
status 2 if there are any. It also prints the warnings that the process would log at startup. `pico config show server` and `pico config show agent` print the \
effective value of each key and its source.

## Security settings

A key marked as security turns on a protection, so an empty value is probably a mistake:

- An empty flag, as in `--upstream.auth.keys-file \"$UNSET\"`, is an error (exit status 2).
- An empty variable, or an empty key in the file, is an error for a node and for an agent's \
`access` keys. Otherwise it counts as unset and causes a warning.
- A value that consists of whitespace is an error in all three places.

A node also refuses an empty variable or key that leaves a port on all interfaces or a quota \
off, and an empty `PICO_CONFIG`, `proxy.endpoint-header`, `proxy.public-url`, \
`acme.directory` or `proxy-url`. An agent refuses an empty `PICO_CONFIG`, and warns about the \
others. An empty URL [never selects a \
profile](profiles.md#selecting-the-server).

A `PICO_*` variable that no command reads and that the file does not expand causes a warning if \
its name resembles a setting, or has a word such as `AUTH` or `PASSWORD`. A \
[misspelled security setting](access.md#empty-and-misspelled-settings) is treated like an \
empty variable.

A node also warns if a port accepts tokens without TLS on an address that is neither loopback nor \
private, and if the upstream port accepts agents beyond loopback without a token or a client \
certificate. On the proxy port, that is an error.

## Environment variables in the file

| syntax | meaning |
| --- | --- |
| `${VAR}` | The value of `VAR`, which must be set |
| `${VAR:default}`, `${VAR:-default}` | The value of `VAR`, or `default` if `VAR` is unset or \
empty |
| `${VAR:?}` | The value of `VAR`, which must be set and not empty |

A key that has no value, or whose variables are all empty, counts as unset. There are two \
exceptions, so that a forgotten variable cannot turn off a protection:

- In `auth`, `tls` and `endpoints-file` keys, an empty variable is an error unless it is written \
as `${VAR:}`.
- An `access` key must not be empty.

An empty variable in a part of a value, as in `${HOST}:8002`, is treated like an empty security \
setting unless it is written \
as `${VAR:}`. It is an error if the path of a listener's folder then ends with a slash.

## Value formats

Keywords such as `off` and `required` are case-insensitive. Key names are not.

| value | format |
| --- | --- |
| `DURATION` | `100ms`, `10s`, `1m30s`, `2h`, `1d`, `2w`, `1y`; also `1.5h`, `5min` or `30 \
seconds`. The unit is required, except for `0`. The maximum is 100 years |
| `SIZE` | A number of bytes, or `64KiB`, `0.5MiB`, `64kB` (64,000 bytes). `64k` and `1M` mean \
`64KiB` and `1MiB` |
| `HOST:PORT` | An IP address or host name, and a port. `:8001` means all interfaces, and port 0 \
selects any free port. In YAML, `\"[::]:8001\"` must be quoted |
| `true\\|false` | Also `yes`, `on`, `1` and `no`, `off`, `0` |
| `PERCENT` | `20%`, `0.5%` |
| `FILE` | A path. A relative path is resolved against the working directory of the process, not \
the directory of the configuration file |

## Files

A file or pipe is invalid if it exceeds its limit:

| file | limit |
| --- | --- |
| Users, networks, revocations, `crl`, `client-ca` | 64 MiB |
| YAML | 32 MiB |
| Other keys and certificates | 8 MiB |
| Tokens, secrets, `cluster.keys-file` | 64 KiB |

A YAML file can have 1,000,000 values of up to 4 MiB, including those from aliases. In a file of \
rules, aliases can exceed that by one value for each byte, up to 4,000,000. Aliases can add 50,000 \
values, plus 32 for each byte of the keys and values that precede them. Only the first 16 bytes of \
a key or value raise this limit, and each 48 bytes of text count as another value.

## Secrets

Values marked as secret never appear in `pico config show`, logs or error messages. Put each \
secret in its own file to keep it out of the configuration file and the process list.

If a `FILE` is missing and its name looks like a secret, the error omits the name. Pico does not \
create a file or directory whose path has the format of a key, a token or `name:password`, unless \
you write `./` before the name.
";

const LOCAL_PORTS: &str = "
### Local ports

In the configuration file, `listeners` is a list. Each item opens one local port. The arguments \
`ENDPOINT PORT` or `ENDPOINT --stdio` replace the list.

| key | value | description |
| --- | --- | --- |
| `endpoint` | `ENDPOINT` | Name of the TCP endpoint |
| `addr` | `PORT` or `HOST:PORT` | Address to listen on. A port alone means `127.0.0.1` |
";
