//! The file of `pico backup` (`spec/objects.md`). No error quotes its contents.

use aws_lc_rs::digest::{Context, SHA256};
use data_encoding::HEXLOWER;
use pico_core::internal::api::management::BackupPage;
use pico_core::internal::management::decode_page;
use pico_core::internal::records::Record;
use pico_io::parse::lines::Lines;
use pico_io::sys::clock::Clock;
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::io::{self, Read, Write};

/// Writes a backup page by page.
pub(super) struct Writer<'a> {
    out: &'a mut dyn Write,
    hash: Context,
}

impl<'a> Writer<'a> {
    pub(super) fn start(out: &'a mut dyn Write) -> io::Result<Self> {
        let mut writer = Self { out, hash: Context::new(&SHA256) };
        writer.append(&json!({ FORMAT_KEY: FORMAT_VERSION, "time": Clock::unix_now() }))?;
        Ok(writer)
    }

    pub(super) fn append(&mut self, json: &Value) -> io::Result<()> {
        let line = json.to_string();
        self.hash.update(line.as_bytes());
        writeln!(self.out, "{line}")
    }

    pub(super) fn finish(self) -> io::Result<()> {
        writeln!(self.out, "{}", trailer(self.hash))?;
        self.out.flush()
    }
}

/// Verifies a whole backup, and returns its pages. The encoding and the line endings do not matter,
/// because PowerShell, editors and secret stores change them.
pub(super) fn read(input: &mut dyn Read) -> io::Result<Vec<Value>> {
    let mut lines = Lines::new(input);
    let mut hash = Context::new(&SHA256);
    let header = lines.next_line(LINE_MAX_BYTES)?.unwrap_or_default();
    match parse_line(&header, &mut hash)[FORMAT_KEY].as_u64() {
        Some(FORMAT_VERSION) => {}
        Some(_) => return Err(io::Error::other(NEWER_VERSION_MESSAGE)),
        None => return Err(io::Error::other(NOT_A_BACKUP_MESSAGE)),
    }
    let mut next_line =
        || lines.next_line(LINE_MAX_BYTES)?.ok_or_else(|| io::Error::other(LONG_LINE_MESSAGE));
    let mut pages: Vec<Value> = Vec::new();
    while pages.last().is_none_or(|page| !page["next"].is_null()) {
        let page = parse_line(&next_line()?, &mut hash);
        page_records(&page)?;
        pages.push(page);
    }
    let expected = trailer(hash.clone());
    if parse_line(&next_line()?, &mut hash) != expected || !next_line()?.is_empty() {
        return Err(io::Error::other(DAMAGED_MESSAGE));
    }
    Ok(pages)
}

/// Returns whether a file starts like a backup, in UTF-8 or UTF-16.
pub(super) fn has_header(start: &str) -> bool {
    // This drops a byte order mark, white space, and the zeros of UTF-16.
    let text: String = start.chars().filter(char::is_ascii_graphic).collect();
    text.starts_with(&format!("{{\"{FORMAT_KEY}\""))
}

pub(super) fn page_records(page: &Value) -> io::Result<Vec<Record>> {
    let page = BackupPage::deserialize(page).map_err(|_| io::Error::other(DAMAGED_MESSAGE))?;
    decode_page(&page).map_err(io::Error::other)
}

/// Returns null if the line is not JSON.
fn parse_line(line: &str, hash: &mut Context) -> Value {
    hash.update(line.as_bytes());
    serde_json::from_str(line).unwrap_or_default()
}

fn trailer(hash: Context) -> Value {
    json!({ "sha256": HEXLOWER.encode(hash.finish().as_ref()) })
}

const FORMAT_KEY: &str = "pico_backup";
const FORMAT_VERSION: u64 = 1;
/// The size of the largest request body that a node accepts.
const LINE_MAX_BYTES: usize = 1 << 20;

const NOT_A_BACKUP_MESSAGE: &str = "expected a file from pico backup";
const NEWER_VERSION_MESSAGE: &str =
    "the backup is from a newer version of Pico; upgrade to restore it";
const LONG_LINE_MESSAGE: &str =
    "the backup is damaged: a line is longer than 1 MiB; restore another copy";
const DAMAGED_MESSAGE: &str = "the backup is truncated or damaged";
