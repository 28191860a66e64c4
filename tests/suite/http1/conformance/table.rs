//! Checks that the table in `requirements.txt` covers every relevant RFC section.

use pico_support::table;
use std::collections::BTreeSet;

/// The sections of RFC 9110 and RFC 9112 that contain requirements for an intermediary.
const SECTIONS: [&str; 59] = [
    "9110 5.1",
    "9110 5.3",
    "9110 5.4",
    "9110 5.5",
    "9110 6.1",
    "9110 6.2",
    "9110 6.5.1",
    "9110 6.6.1",
    "9110 7.1",
    "9110 7.2",
    "9110 7.4",
    "9110 7.6",
    "9110 7.6.1",
    "9110 7.6.2",
    "9110 7.6.3",
    "9110 7.7",
    "9110 7.8",
    "9110 8.6",
    "9110 9.1",
    "9110 9.2.2",
    "9110 9.3.2",
    "9110 9.3.6",
    "9110 9.3.7",
    "9110 9.3.8",
    "9110 10.1.1",
    "9110 10.1.4",
    "9110 11.6.2",
    "9110 11.7",
    "9110 15.2",
    "9110 15.3.5",
    "9110 15.4.5",
    "9110 15.6.3",
    "9110 15.6.5",
    "9112 2.2",
    "9112 2.3",
    "9112 3",
    "9112 3.1",
    "9112 3.2",
    "9112 3.2.1",
    "9112 3.2.2",
    "9112 3.2.3",
    "9112 3.2.4",
    "9112 4",
    "9112 5.1",
    "9112 5.2",
    "9112 6.1",
    "9112 6.2",
    "9112 6.3",
    "9112 7.1",
    "9112 7.1.1",
    "9112 7.1.2",
    "9112 7.4",
    "9112 8",
    "9112 9.2",
    "9112 9.3",
    "9112 9.3.1",
    "9112 9.3.2",
    "9112 9.5",
    "9112 9.6",
];

#[test]
fn conformance_table_covers_every_rfc_section_for_intermediaries() {
    let rows = table::rows(include_str!("requirements.txt"), "section");
    let there: BTreeSet<_> = rows.iter().flat_map(|row| row[0].split(", ")).collect();
    let missing: Vec<_> = SECTIONS.iter().filter(|section| !there.contains(**section)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}
