//! Properties of the decisions that the folder server makes (`spec/agent.md`).

use pico_core::head::Fields;
use pico_io::folder::conditions::{ResponseSelection, Validators, select_response};
use pico_io::folder::target::{Target, percent_encode};
use proptest::prelude::*;
use std::path::{Component, Path};

const ETAG: &str = "\"v1\"";
const MODIFIED: &str = "Sun, 06 Nov 1994 08:49:37 GMT";
const EARLIER: &str = "Sun, 06 Nov 1994 08:49:36 GMT";

fn selection(headers: &[(&str, &str)], is_get: bool, len: u64) -> ResponseSelection {
    let mut fields = Fields::new();
    for (name, value) in headers {
        fields.push(name.as_bytes(), value.as_bytes());
    }
    select_response(&fields, is_get, &Validators { etag: ETAG.into(), modified: 784_111_777, len })
}

proptest! {
    #[test]
    fn request_path_cannot_reach_hidden_files_or_leave_the_folder(
        target in r"/(/|\.|%2[eEfF]|%5[cC]|\\|%00|%25|%c0%ae|%|2e|a|é|\?|;){0,12}",
    ) {
        let Some(parsed) = Target::parse(&target) else { return Ok(()) };
        for name in &parsed.segments {
            let parts: Vec<_> = Path::new(name).components().collect();
            prop_assert_eq!(parts, [Component::Normal(name.as_ref())]);
            prop_assert!(!name.starts_with('.') && !name.contains(['\\', '\0']));
        }
        let location = parsed.with_trailing_slash();
        prop_assert!(location.starts_with('/') && !location[1..].starts_with(['/', '\\']));
        let redirected = Target::parse(&location).expect("a redirect leads to the same directory");
        prop_assert!(redirected.has_trailing_slash && redirected.segments == parsed.segments);
    }

    #[test]
    fn encoded_link_to_a_file_resolves_to_the_same_name(
        name in r"[^./\\:\p{Cc}]([ -.]|[^/\\:\p{Cc}]){0,8}",
    ) {
        let link = percent_encode(&name);
        prop_assert!(link.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"%-._~".contains(&byte)));
        prop_assert_eq!(Target::parse(&format!("/{link}")).map(|it| it.segments), Some(vec![name]));
    }

    #[test]
    fn range_header_selects_the_requested_bytes(
        first in proptest::option::of(0..12_u64),
        last in proptest::option::of(0..12_u64),
        len in 1..10_u64,
    ) {
        let text = |number: Option<u64>| number.map(|it| it.to_string()).unwrap_or_default();
        let header = format!("bytes={}-{}", text(first), text(last));
        let is_named = |at: &u64| match (first, last) {
            (None, Some(count)) => len - at <= count,
            _ => first <= Some(*at) && last.is_none_or(|last| *at <= last),
        };
        let named: Vec<u64> = (0..len).filter(is_named).collect();
        let is_valid = first.zip(last).map_or(first.or(last).is_some(), |(a, b)| a <= b);
        let expected = match named.first().zip(named.last()) {
            _ if !is_valid => ResponseSelection::Whole,
            Some((start, end)) => ResponseSelection::Partial(*start..end + 1),
            None => ResponseSelection::Unsatisfiable,
        };
        prop_assert_eq!(selection(&[("range", &header)], true, len), expected);
        prop_assert_eq!(selection(&[("range", &header)], false, len), ResponseSelection::Whole);
    }

    #[test]
    fn selected_range_stays_within_the_file(
        header in "bytes=[0-9]{0,22}[-,+ ][-0-9]{0,22}",
        len in prop_oneof![0..3_u64, any::<u64>()],
    ) {
        if let ResponseSelection::Partial(range) = selection(&[("range", &header)], true, len) {
            prop_assert!(range.start < range.end && range.end <= len);
        }
    }
}

#[test]
fn conditional_headers_are_evaluated_in_rfc_order() {
    use ResponseSelection::{NotModified, Partial, PreconditionFailed, Whole};
    let range = ("range", "bytes=1-");
    for (headers, expected) in [
        (&[("if-none-match", "\"x\", W/\"v1\"")][..], NotModified),
        (&[("if-none-match", "*"), range], NotModified),
        (&[("if-none-match", "\"x\""), ("if-modified-since", MODIFIED)], Whole),
        (&[("if-modified-since", MODIFIED)], NotModified),
        (&[("if-modified-since", EARLIER)], Whole),
        (&[("if-modified-since", "yesterday")], Whole),
        (&[("if-match", "W/\"v1\""), ("if-none-match", ETAG)], PreconditionFailed),
        (&[("if-match", ETAG), ("if-unmodified-since", EARLIER)], Whole),
        (&[("if-unmodified-since", EARLIER)], PreconditionFailed),
        (&[("if-range", ETAG), range], Partial(1..5)),
        (&[("if-range", MODIFIED), range], Partial(1..5)),
        (&[("if-range", EARLIER), range], Whole),
        (&[("if-range", "W/\"v1\""), range], Whole),
        (&[("range", "bytes=0-1,3-4")], Whole),
        (&[("range", "lines=0-1")], Whole),
    ] {
        assert_eq!(selection(headers, true, 5), expected, "{headers:?}");
    }
}
