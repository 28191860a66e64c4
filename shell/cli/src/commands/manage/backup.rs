//! `pico backup` and `pico restore`.

use super::backup_file::{self, Writer};
use super::requests::{collect_warnings, parse, send_unconditional, warn, warnings};
use super::{adopt_flag, api_command, arg_value, output, positional_arg, with_adopt};
use crate::commands::admin::Session;
use crate::commands::{creatable_path_parser, flag, option, path_parser};
use clap::{ArgMatches, Command, ValueHint};
use data_encoding::HEXLOWER;
use http::Method;
use pico_core::internal::api::management::{BackupPage, RestoreCounts};
use pico_core::internal::management::{is_bookkeeping, parse_tenant_name, recovery_pages};
use pico_core::internal::records::Kind;
use pico_io::config::{Refusal, create_private};
use pico_io::driver::process::random_bytes;
use pico_io::log;
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use pico_io::sys::overwrite;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The lowest version of each record that a backup must contain.
type RequiredVersions = BTreeMap<(Kind, Arc<[u8]>), u64>;

pub(super) fn commands() -> [Command; 2] {
    let file = |help| positional_arg("file", help).value_hint(ValueHint::FilePath);
    let force = flag("force", "Replace a backup even if it has data that the node lacks");
    let save = [
        file("File to write, or - for standard output").value_parser(creatable_path_parser()),
        force,
    ];
    let check = flag("check", "Only verify the file, without contacting a node");
    let tenant =
        option("tenant", "NAME", "Recover only this deleted tenant, which returns suspended")
            .value_parser(parse_tenant_name);
    let restore = [
        file("File from pico backup, or - for standard input").value_parser(path_parser()),
        check,
        tenant,
        adopt_flag().requires("tenant"),
    ];
    [
        api_command("backup", "Save a running cluster's state to a file", save).after_help(HELP),
        api_command("restore", "Merge a backup into a running cluster", restore).after_help(HELP),
    ]
}

pub(super) fn save(matches: &ArgMatches, session: &mut Session) -> Result<(), Failure> {
    let Some(path) = backup_path(matches) else {
        if io::stdout().is_terminal() {
            let why = "a backup contains private keys; name a file, or redirect the output";
            return Err(Refusal(why.into()).into());
        }
        pico_io::sys::private::restrict_stdout();
        warnings(&export(session, &mut io::stdout(), RequiredVersions::new())?).for_each(warn);
        return Ok(());
    };
    let name = path.display();
    let failure = |why: io::Error| io::Error::other(format!("cannot save {name}: {why}"));
    overwrite::check(path, "a backup", backup_file::has_header).map_err(failure)?;
    let is_replacing = path.is_file() && !matches.get_flag("force");
    let required = is_replacing.then_some(path).and_then(required_records).unwrap_or_default();
    let summary = replace_file(path, |file| export(session, file, required)).map_err(failure)?;
    let text = format!("Saved {} records to {name}. Keep the file secret.", summary["records"]);
    output::print(matches, &summary, &text)
}

pub(super) fn check(matches: &ArgMatches) -> Result<(), Failure> {
    let records: u64 = load_pages(matches)?.iter().filter_map(|page| page["count"].as_u64()).sum();
    let owner = arg_value(matches, "tenant").map(|name| format!(" of {name}")).unwrap_or_default();
    let text = format!("The backup is intact, and has {records} records{owner}.");
    output::print(matches, &json!({ "records": records }), &text)
}

pub(super) fn restore(matches: &ArgMatches, session: &mut Session) -> Result<(), Failure> {
    let pages = load_pages(matches)?;
    let tenant = arg_value(matches, "tenant");
    let target =
        tenant.map_or_else(|| "/restore".into(), |name| format!("/tenants/{name}/restore"));
    let mut total = RestoreCounts::default();
    for (done, page) in pages.iter().enumerate() {
        let response = send_unconditional(session, Method::POST, &target, page).map_err(|why| {
            if tenant.is_some() && done == 0 {
                return why;
            }
            warnings(&json!(total)).for_each(warn);
            let records = total.restored;
            let all = pages.len();
            let progress = format!("{done} of {all} pages were restored, with {records} records");
            io::Error::other(format!("{why}\n{progress}; it is safe to repeat the command"))
        })?;
        let part: RestoreCounts = parse(&response)?;
        total.restored += part.restored;
        total.unchanged += part.unchanged;
        total.superseded += part.superseded;
        collect_warnings(&mut total.warnings, &response);
    }
    let RestoreCounts { restored, unchanged, superseded, .. } = total;
    let text = match tenant {
        Some(name) => format!(
            "Restored the tenant {name} with {restored} records. It is suspended until you run: \
             pico tenant resume {name}"
        ),
        None => format!(
            "Restored {restored} records; {unchanged} were already present, and {superseded} were \
             skipped, because the server has a newer version or has deleted them."
        ),
    };
    output::print(matches, &json!(total), &text)?;
    if tenant.is_none() && superseded > 0 && !matches.get_flag("json") {
        log::write_stderr(
            "if you have deleted a tenant by mistake, add --tenant NAME to restore it",
        );
    }
    Ok(())
}

/// Returns the bodies of the requests that restore the backup, or only its `--tenant`.
fn load_pages(matches: &ArgMatches) -> Result<Vec<Value>, Refusal> {
    let pages = match backup_path(matches) {
        Some(path) => File::open(path).and_then(|mut file| backup_file::read(&mut file)),
        None => backup_file::read(&mut io::stdin().lock()),
    };
    let name = backup_path(matches).unwrap_or(Path::new("standard input")).display();
    let pages = pages.map_err(|why| Refusal(format!("{name}: {why}; nothing was restored")))?;
    let Some(tenant) = arg_value(matches, "tenant") else { return Ok(pages) };
    let records: Vec<_> = pages.iter().flat_map(backup_file::page_records).flatten().collect();
    let pages = recovery_pages(&records, tenant).ok_or_else(|| {
        Refusal(format!("{name} has no tenant {tenant}; use a backup from before its deletion"))
    })?;
    Ok(pages.iter().map(|page| with_adopt(json!(page), matches)).collect())
}

/// Returns the records of an intact backup that any later backup of its cluster also has. Even a
/// deletion leaves a record, so only a node that is behind or has lost its state lacks one.
fn required_records(path: &Path) -> Option<RequiredVersions> {
    let pages = backup_file::read(&mut File::open(path).ok()?).ok()?;
    let all = pages.iter().flat_map(backup_file::page_records).flatten();
    let now = Clock::unix_now();
    let lasting = all.filter(|record| record.expires.as_unix() > now && !is_bookkeeping(record));
    let lag = |kind| if kind == Kind::USAGE { USAGE_LAG_MILLIS } else { 0 };
    Some(
        lasting
            .map(|record| {
                ((record.kind, record.key), record.version.saturating_sub(lag(record.kind)))
            })
            .collect(),
    )
}

/// Returns `None` for standard input or output.
fn backup_path(matches: &ArgMatches) -> Option<&Path> {
    matches.get_one::<PathBuf>("file").map(PathBuf::as_path).filter(|path| path.as_os_str() != "-")
}

/// Writes all pages, and returns the output of `--json`.
fn export(
    session: &mut Session,
    out: &mut dyn Write,
    mut required: RequiredVersions,
) -> io::Result<Value> {
    let mut writer = Writer::start(out)?;
    let mut after = None;
    let mut records = 0;
    let mut notes = Vec::new();
    loop {
        let response =
            send_unconditional(session, Method::POST, "/backup", &json!({ "after": after }))?;
        let page: BackupPage = parse(&response)?;
        for record in backup_file::page_records(&response)? {
            let key = (record.kind, record.key);
            if required.get(&key).is_some_and(|version| *version <= record.version) {
                required.remove(&key);
            }
        }
        writer.append(&response)?;
        collect_warnings(&mut notes, &response);
        records += page.count;
        after = page.next;
        if after.is_none() {
            if !required.is_empty() {
                return Err(io::Error::other(format!("{} {NODE_BEHIND_MESSAGE}", required.len())));
            }
            return writer.finish().map(|()| json!({ "records": records, "warnings": notes }));
        }
    }
}

/// Replaces a file atomically with one that only its owner can read. A failure keeps the old file.
fn replace_file<T>(path: &Path, fill: impl FnOnce(&mut File) -> io::Result<T>) -> io::Result<T> {
    // The rename must replace neither a symbolic link nor a device.
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    if path.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Err(io::Error::other("expected a regular file, or - for standard output"));
    }
    let random: [u8; 32] = random_bytes()?;
    let temporary = path.with_file_name(format!(".pico-backup-{}", HEXLOWER.encode(&random[..8])));
    let mut file = create_private(&temporary)?;
    let written = fill(&mut file).and_then(|result| {
        file.sync_all()?;
        fs::rename(&temporary, &path).map(|()| result)
    });
    if written.is_err() {
        let _ = fs::remove_file(&temporary);
    } else if let Some(directory) = path.parent() {
        // Not every system can sync a directory.
        let _ = File::open(directory).and_then(|directory| directory.sync_all());
    }
    written
}

/// How far the usage of a healthy node can lag behind that of another.
const USAGE_LAG_MILLIS: u64 = 60_000;

const NODE_BEHIND_MESSAGE: &str = "of the file's records are missing or older on this node, which \
    may have lost its state or belong to another cluster; back up another node, name another file, \
    or pass --force";
const HELP: &str = "\
A backup contains tenants, credentials, rules, domains, usage, the audit log, revocations, and
certificates with their private keys. It is not encrypted. Save the configuration and key files
separately. Restoring adds what the cluster lacks, and never undoes a later change or deletion.
To undo the deletion of one tenant, pass --tenant.

Examples:
  pico backup pico.backup
  pico restore pico.backup
  pico restore pico.backup --tenant acme";
