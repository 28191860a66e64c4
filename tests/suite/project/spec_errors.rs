//! Checks that `spec/errors.md`, `openapi.json` and the Go client match [`Reason`].

use pico_core::Reason;
use pico_support::table;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// A row of the error table: error code, HTTP status, WebSocket close code and RPC code.
type Row = (String, u16, u16, u8);

fn written() -> Vec<Row> {
    let page = table::page("errors.md");
    let rows = table::rows(&page, "code");
    let row = |cells: &Vec<String>| {
        assert_eq!(cells.len(), 6, "a row has six cells: {cells:?}");
        assert!(cells.iter().all(|cell| !cell.is_empty()), "no cell is empty: {cells:?}");
        let number = |at: usize| cells[at].parse::<u16>().expect("codes are numbers");
        let rpc = u8::try_from(number(3)).expect("an RPC code is one byte");
        (cells[0].clone(), number(1), number(2), rpc)
    };
    rows.iter().map(row).collect()
}

fn coded() -> Vec<Row> {
    let row = |reason: &Reason| {
        let told = reason.codes();
        (told.code.to_owned(), told.status, told.close, told.rpc)
    };
    Reason::ALL.iter().map(row).collect()
}

#[test]
fn error_codes_match_the_spec_table() {
    assert_eq!(written(), coded());
}

#[test]
fn docs_list_every_error_code_that_clients_can_receive() {
    let manual = table::page("../docs/errors.md");
    for row in table::rows(&table::page("errors.md"), "code") {
        let told = format!("{} `{}`", row[1], row[0]);
        assert!(!row[5].starts_with("the client") || manual.contains(&told), "{told} is missing");
    }
}

#[test]
fn http_to_grpc_status_mapping_matches_the_spec() {
    let page = table::page("errors.md");
    let number = |cell: &String| cell.parse::<u16>().expect("a status is a number");
    let rows = table::rows(&page, "HTTP status");
    let written: BTreeSet<_> = rows.iter().map(|row| (number(&row[0]), number(&row[1]))).collect();
    let told = Reason::ALL.iter().map(|reason| reason.codes());
    let coded: BTreeSet<_> = told.map(|told| (told.status, u16::from(told.grpc()))).collect();
    assert_eq!(written, coded);
}

#[test]
fn error_codes_and_rpc_codes_are_unique() {
    let codes: BTreeSet<_> = coded().into_iter().map(|row| row.0).collect();
    assert_eq!(codes.len(), Reason::ALL.len());
    for (at, reason) in Reason::ALL.into_iter().enumerate() {
        assert_eq!(
            usize::from(reason.codes().rpc),
            at,
            "the index of {reason:?} must be its RPC code"
        );
        assert_eq!(Reason::from_rpc(u64::from(reason.codes().rpc)), reason);
    }
}

#[test]
fn an_unknown_rpc_code_is_an_internal_error() {
    let beyond = u64::try_from(Reason::ALL.len()).expect("there are few reasons");
    assert_eq!(Reason::from_rpc(beyond), Reason::Internal);
    assert_eq!(Reason::from_rpc(u64::MAX), Reason::Internal);
}

#[test]
fn errors_have_snake_case_codes_and_valid_http_and_websocket_statuses() {
    for (code, status, close, _) in coded() {
        assert!(code.bytes().all(|b| b.is_ascii_lowercase() || b == b'_'), "{code}");
        assert!((400..600).contains(&status), "{code} must have a 4xx or 5xx status");
        // RFC 6455, section 7.4.1: 1004 to 1006 and 1015 must not be sent.
        let sent = [1000, 1001, 1002, 1003, 1007, 1008, 1009, 1010, 1011, 1012, 1013, 1014];
        assert!(sent.contains(&close), "{code} has a reserved WebSocket close code");
    }
}

#[test]
fn error_messages_are_one_line_and_start_in_lowercase() {
    for reason in Reason::ALL {
        let sentence = reason.to_string();
        assert!(!sentence.is_empty() && !sentence.contains('\n'), "{reason:?}: {sentence:?}");
        let first = sentence.chars().next().expect("not empty");
        assert!(!first.is_uppercase(), "{reason:?}: messages begin in lower case: {sentence}");
    }
}

#[test]
fn go_client_has_the_same_codes() {
    let source = table::page("../go/internal/reason/reason.go");
    let entries = source.split("{\"").skip(1).filter_map(|rest| rest.split_once('}'));
    let written: Vec<_> = entries.map(|(entry, _)| entry.replace('"', "")).collect();
    let coded = Reason::ALL.map(Reason::codes).map(|row| format!("{}, {}", row.code, row.close));
    assert_eq!(written, coded);

    let constants: Vec<_> =
        source.lines().filter_map(|line| line.split_once(" Reason = ")).collect();
    assert!(!constants.is_empty());
    for (name, rpc) in constants {
        let reason = Reason::from_rpc(rpc.parse().expect("an RPC code is a number"));
        assert_eq!(name.trim(), format!("{reason:?}"));
    }
}

#[test]
fn openapi_lists_error_codes_under_their_status() {
    let mut known: BTreeSet<_> =
        coded().into_iter().map(|row| (row.1.to_string(), row.0)).collect();
    // The admin API has further codes, which never travel through a tunnel.
    known.insert(("413".into(), "body_too_large".into()));
    let management = table::rows(&table::page("management.md"), "status");
    known.extend(management.into_iter().map(|row| (row[0].clone(), row[1].clone())));

    let api: Value = serde_json::from_str(&table::page("openapi.json")).expect("valid JSON");
    let paths = api["paths"].as_object().expect("the API has paths");
    let operations = paths.values().filter_map(Value::as_object).flat_map(Map::values);
    let responses = operations.filter_map(|operation| operation["responses"].as_object()).flatten();
    let mut checked = 0;
    for (status, response) in responses.filter(|(status, _)| status.starts_with(['4', '5'])) {
        let shared = response["$ref"].as_str().and_then(|path| api.pointer(&path[1..]));
        let description = shared.unwrap_or(response)["description"].as_str().expect("a text");
        // The codes precede any explanation.
        let codes = description.split([':', '.']).next().unwrap_or_default();
        for code in codes.split('`').skip(1).step_by(2) {
            assert!(known.contains(&(status.clone(), code.into())), "{status} `{code}` is unknown");
            checked += 1;
        }
    }
    assert!(checked > 100, "only {checked} codes were found");
}
