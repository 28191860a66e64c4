//! The file of `pico backup` (`spec/backups.md`). No error quotes its contents.

use aws_lc_rs::digest::{Context, SHA256};
use data_encoding::HEXLOWER;
use pico_core::internal::api::management::BackupPage;
use pico_core::internal::management::decode_page;
use pico_io::sys::clock::Clock;
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::io::{self, BufRead, Read as _, Write};

/// Writes a backup page by page.
pub(super) struct Writer<'a> {
    out: &'a mut dyn Write,
    hash: Context,
}

impl<'a> Writer<'a> {
    pub(super) fn start(out: &'a mut dyn Write) -> io::Result<Self> {
        let mut writer = Self { out, hash: Context::new(&SHA256) };
        writer.append(&json!({ FORMAT_KEY: FORMAT, "time": Clock::unix_now() }))?;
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

/// Verifies a whole backup, and returns its pages.
pub(super) fn read(input: &mut dyn BufRead) -> io::Result<Vec<Value>> {
    let mut hash = Context::new(&SHA256);
    match read_line(input, &mut hash)?[FORMAT_KEY].as_u64() {
        Some(FORMAT) => {}
        Some(_) => return Err(io::Error::other(NEWER)),
        None => return Err(io::Error::other("expected a file from pico backup")),
    }
    let mut pages: Vec<Value> = Vec::new();
    while pages.last().is_none_or(|page| !page["next"].is_null()) {
        let json = read_line(input, &mut hash)?;
        let page = BackupPage::deserialize(&json).map_err(|_| io::Error::other(DAMAGED))?;
        decode_page(&page).map_err(io::Error::other)?;
        pages.push(json);
    }
    let expected = trailer(hash.clone());
    if read_line(input, &mut hash)? != expected || !input.fill_buf()?.is_empty() {
        return Err(io::Error::other(DAMAGED));
    }
    Ok(pages)
}

/// Returns null if the line is missing, incomplete, too long or not JSON.
fn read_line(input: &mut dyn BufRead, hash: &mut Context) -> io::Result<Value> {
    let mut line = Vec::new();
    input.take(LINE_MAX_BYTES).read_until(b'\n', &mut line)?;
    let line = line.strip_suffix(b"\n").unwrap_or_default().trim_ascii_end();
    hash.update(line);
    Ok(serde_json::from_slice(line).unwrap_or_default())
}

fn trailer(hash: Context) -> Value {
    json!({ "sha256": HEXLOWER.encode(hash.finish().as_ref()) })
}

const FORMAT_KEY: &str = "pico_backup";
const FORMAT: u64 = 1;
/// The size of the largest request body that a node accepts.
const LINE_MAX_BYTES: u64 = 1 << 20;

const NEWER: &str = "the backup is from a newer version of Pico; upgrade to restore it";
const DAMAGED: &str = "the backup is truncated or damaged";
