//! Runs the routing test vectors in `spec/vectors/routing.txt`.

use http::Method;
use pico_core::head::{Fields, RequestHead};
use pico_core::routing::{PublicUrl, endpoint_of};
use pico_support::table;

struct Case {
    name: String,
    head: RequestHead,
    /// The expected result: an endpoint ID, or `!` followed by an error code.
    outcome: String,
}

fn cases() -> Vec<Case> {
    let text = table::page("vectors/routing.txt");
    let lines = text.lines().map(str::trim_end).filter(|line| !line.starts_with('#'));
    let lines: Vec<_> = lines.collect();
    lines.split(|line| line.is_empty()).filter(|lines| !lines.is_empty()).map(case).collect()
}

fn case(lines: &[&str]) -> Case {
    let [first, fields @ .., last] = lines else { panic!("incomplete test case: {lines:?}") };
    let name = first.strip_prefix("case: ").unwrap_or_else(|| panic!("no name: {first}"));
    let outcome = last.strip_prefix("=> ").unwrap_or_else(|| panic!("no outcome: {last}"));
    let (target, fields) = match fields {
        [first, rest @ ..] if first.starts_with("-> ") => (&first[3..], rest),
        _ => ("/", fields),
    };
    let mut head = Fields::new();
    for field in fields {
        let (name, value) = field.split_once(':').unwrap_or_else(|| panic!("no field: {field}"));
        head.push(name.as_bytes(), &bytes(value.trim()));
    }
    let outcome = String::from_utf8(bytes(outcome)).expect("an outcome is text");
    let head = RequestHead::new(Method::GET, target.as_bytes(), head);
    Case { name: name.to_owned(), head, outcome }
}

/// Decodes the escape sequences in a value from the vector file.
fn bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut rest = text;
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        rest = if let Some(after) = escape.strip_prefix('\\') {
            bytes.push(b'\\');
            after
        } else if let Some(after) = escape.strip_prefix('x') {
            let (digits, after) = after.split_at(2);
            bytes.push(u8::from_str_radix(digits, 16).expect("two hexadecimal digits"));
            after
        } else {
            let escape = escape.strip_prefix('{').expect("a known escape");
            let (inner, after) = escape.split_once('}').expect("a closing brace");
            let (count, what) = inner.split_once('*').expect("a count and a character");
            bytes.extend(what.repeat(count.parse().expect("a count")).bytes());
            after
        };
    }
    bytes.extend_from_slice(rest.as_bytes());
    bytes
}

#[test]
fn routing_vectors_yield_the_expected_endpoint_or_error() {
    let mut wrong = Vec::new();
    for case in cases() {
        let got = match endpoint_of(&case.head) {
            Ok(endpoint) => endpoint.as_str().to_owned(),
            Err(reason) => format!("!{}", reason.codes().code),
        };
        if got != case.outcome {
            wrong.push(format!("{}: expected {}, got {got}", case.name, case.outcome));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn routing_vectors_are_loaded_and_have_unique_names() {
    let names: std::collections::BTreeSet<_> = cases().into_iter().map(|case| case.name).collect();
    assert_eq!(names.len(), cases().len());
    assert!(names.len() > 40);
}

#[test]
fn public_urls_of_endpoints_match_the_spec_table() {
    let rows = table::rows(&table::page("routing.md"), "proxy.public-url");
    assert!(rows.len() > 10);
    for row in rows {
        let [setting, endpoint, expected] = row.as_slice() else { panic!("{row:?}") };
        let url = PublicUrl::parse(setting).map(|url| url.of(&endpoint.parse().expect("an ID")));
        let found = match url {
            Some(Some(url)) => url,
            Some(None) => "none".into(),
            None => "invalid setting".into(),
        };
        assert_eq!(found, *expected, "{setting} {endpoint}");
    }
}
