//! Exports a cluster's records, page by page (`spec/management.md`).

use super::completeness::Completeness;
use super::{Body, Error, Output, Transaction};
use crate::basics::prelude::*;
use crate::basics::seed::fnv1a;
use crate::cluster::api::management::{AuditEntry, BackupPage};
use crate::cluster::management::usage::Watermark;
use crate::cluster::records::{Kind, Record};
use data_encoding::{BASE64, HEXLOWER};

/// Returns the page that follows the cursor in the body.
pub(in crate::node) fn export(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    tx.require_operator()?;
    let mut body = Body::parse(&tx.request.body)?;
    let expected = "the value of next from the previous page";
    let after: String = body.take("after", expected)?.unwrap_or_default();
    body.reject_unknown(&[])?;
    let cursor = HEXLOWER.decode(after.as_bytes());
    let cursor = cursor.map_err(|_| Error::invalid("after", format!("expected {expected}")))?;
    let gaps = Completeness::of(tx).gaps;
    let is_empty = |kind: Kind| kind == Kind::AUDIT || tx.records.iter(kind).all(is_bookkeeping);
    if let Some((_, why)) = gaps.first().filter(|_| RECORD_KINDS.into_iter().all(is_empty)) {
        let message = format!("the backup would be empty, and {why}; back up another node");
        return Err(Error::new(503, "not_ready", message));
    }
    let (first, key) = cursor.split_first().unwrap_or((&0, &[]));
    let all = (0..).zip(RECORD_KINDS).skip(usize::from(*first)).flat_map(|(at, kind): (u8, _)| {
        let records = tx.records.iter_after(kind, if at == *first { key } else { &[] });
        records
            .filter(|record| !Watermark::is_watermark_record(record))
            .map(move |record| (at, record))
    });
    let mut bytes = Vec::new();
    let mut count = 0;
    let mut next = None;
    for (at, record) in all {
        record.encode(&mut bytes);
        count += 1;
        if bytes.len() >= PAGE_BYTES {
            next = Some(HEXLOWER.encode(&[&[at][..], &record.key].concat()));
            break;
        }
    }
    tx.audit_entry = after.is_empty().then(|| new_audit_entry("create", "backup".into()));
    let mut output = Output::new(&encode_page(&bytes, count, next));
    for (code, why) in gaps {
        output.add_warning(code, &format!("the backup may be incomplete, because {why}"));
    }
    Ok(output)
}

/// Returns whether a record is one that nodes write on their own, and can do without.
pub fn is_bookkeeping(record: &Record) -> bool {
    match record.kind {
        Kind::ACME => !record.key.starts_with(b"certificate/"),
        Kind::DOMAIN | Kind::USAGE | Kind::PORT => record.key.starts_with(b"~"),
        _ => false,
    }
}

/// Returns the page for `count` encoded records.
pub(super) fn encode_page(bytes: &[u8], count: usize, next: Option<String>) -> BackupPage {
    let records = BASE64.encode(bytes);
    BackupPage { format: FORMAT_VERSION, count, records, checksum: checksum(bytes), next }
}

/// Verifies a page of a backup, and returns its records. An error starts with the field.
pub fn decode_page(page: &BackupPage) -> Result<Vec<Record>, &'static str> {
    if page.format != FORMAT_VERSION {
        return Err("format: the backup is from a newer version of Pico; upgrade to restore it");
    }
    let bytes = BASE64.decode(page.records.as_bytes()).ok();
    let bytes = bytes.filter(|bytes| checksum(bytes) == page.checksum);
    let records = bytes.and_then(|bytes| Record::decode_all(&bytes).ok());
    let is_valid = |all: &Vec<Record>| {
        all.len() == page.count && all.iter().all(|record| RECORD_KINDS.contains(&record.kind))
    };
    records.filter(is_valid).ok_or("records: the backup is damaged")
}

fn checksum(bytes: &[u8]) -> String {
    format!("{:016x}", fnv1a(bytes))
}

pub(super) fn new_audit_entry(action: &str, object: String) -> AuditEntry {
    AuditEntry { action: action.into(), object, ..AuditEntry::default() }
}

/// The contents of a backup. Restrictions precede credentials, so that a restore in progress admits
/// nobody too early. Certificates precede domains, so that none is ordered again.
const RECORD_KINDS: [Kind; 9] = [
    Kind::REVOCATION,
    Kind::RULE,
    Kind::TENANT,
    Kind::ACME,
    Kind::DOMAIN,
    Kind::CREDENTIAL,
    Kind::USAGE,
    Kind::AUDIT,
    Kind::PORT,
];
const FORMAT_VERSION: u32 = 1;
/// The size at which a page ends. With one more record and in Base64, it fits into a request body.
pub(super) const PAGE_BYTES: usize = 256 << 10;
