//! Checks `spec/metrics.md` and `spec/openapi.json` against the responses of a node's admin port.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::kit::{Agent, Rig};
use pico_core::auth::Grant;
use pico_core::host::{self, Port};
use pico_core::internal::certificates::{CertificateUpdate, Row};
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::log_event::TlsError;
use pico_core::node::Message;
use pico_core::{Machine as _, UnixTime};
use pico_support::scrape::{self, Family};
use pico_support::table;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Returns a single-node cluster that has one agent and has received some requests.
fn rig() -> Rig {
    let mut rig = Rig::numbered(1, 2, |config| {
        config.fixed_ports.push(("[::]:5432".parse().unwrap(), "db".parse().unwrap()));
        config.endpoint_metrics = 1;
    });
    let mut agent = Agent::online(&mut rig, 1, "a");
    for endpoint in ["a", "none"] {
        let fields = format!("Host: x\r\nX-Pico-Endpoint: {endpoint}\r\n\r\n");
        rig.ask(0, &format!("GET /p HTTP/1.1\r\n{fields}"));
    }
    agent.called(&mut rig);
    rig.ask(0, "GET /p HTTP/1.1\r\nHost: a.x\r\nX-Request-Id: failed\r\n\r\n");
    let (stream, _) = agent.called(&mut rig);
    agent.interim(&mut rig, stream, 500, &[("content-length", "1")]);
    agent.say(&mut rig, stream, crate::kit::data(b"x", true));
    // A query makes the workers report their traffic.
    get(&mut rig, "/status/traffic", "*/*");
    let ends = Message::Worker(ToWorker::CertificateExpiry(Port::Proxy, 1_900_000_000));
    rig.input(0, host::Input::Letter(ends));
    let renewal = ToControlPlane::CertificateRenewal("proxy", 1_899_000_000);
    rig.write_to(host::Address::Node, Message::ControlPlane(renewal));
    let row = Row { source: "file".into(), ..Row::default() }.with_state_at(0);
    let files = ToControlPlane::Certificates(CertificateUpdate::Files(vec![row].into()));
    rig.write_to(host::Address::Node, Message::ControlPlane(files));
    rig
}

/// Requests `path` from the admin port and returns the response's head and body.
fn get(rig: &mut Rig, path: &str, accept: &str) -> (String, String) {
    let at = rig.accept(0, Port::Admin);
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nAccept: {accept}\r\n\r\n");
    rig.receive(at, request.as_bytes());
    let text = rig.text(at);
    text.split_once("\r\n\r\n").map(|(a, b)| (a.to_owned(), b.to_owned())).unwrap()
}

fn written() -> Vec<Family> {
    let page = table::page("metrics.md");
    let row = |cells: &Vec<String>| {
        assert_eq!(cells.len(), 5, "a row has five cells: {cells:?}");
        let labels = cells[3].split(',').map(|label| label.trim().trim_matches('`').to_owned());
        Family {
            name: cells[0].clone(),
            kind: cells[1].clone(),
            help: cells[4].clone(),
            labels: labels.filter(|label| label != "-").collect(),
        }
    };
    table::rows(&page, "metric").iter().map(row).collect()
}

#[test]
fn exported_metrics_match_the_spec_table() {
    let (head, body) = get(&mut rig(), "/metrics", "*/*");
    assert!(head.contains("content-type: text/plain; version=0.0.4; charset=utf-8"), "{head}");
    let mut rows = written();
    // The Prometheus text format has no `info` type and uses `gauge` instead.
    rows.iter_mut().filter(|row| row.kind == "info").for_each(|row| row.kind = "gauge".into());
    assert_eq!(scrape::families(&body), rows);
}

/// Returns the name and the label matchers of each Pico metric queried in `text`.
fn asked(text: &str) -> Vec<(&str, &str)> {
    fn is_word(sign: char) -> bool {
        sign.is_ascii_lowercase() || sign == '_'
    }
    let begins = text.match_indices("pico_").map(|(at, _)| text.split_at(at));
    let begins = begins.filter(|(before, _)| !before.ends_with(is_word));
    let ends = begins.map(|(_, text)| text.split_at(text.find(|sign| !is_word(sign)).unwrap()));
    ends.map(|(name, rest)| (name.trim_end_matches("_bucket"), labels_of(rest))).collect()
}

/// Returns the contents of the braces at the start of `text`, or an empty string if there are none.
fn labels_of(text: &str) -> &str {
    text.strip_prefix('{').and_then(|rest| rest.split_once('}')).map_or("", |(labels, _)| labels)
}

#[test]
fn alerts_and_dashboard_query_only_existing_metrics() {
    let (_, body) = get(&mut rig(), "/metrics", "*/*");
    for file in ["alerts.yaml", "dashboard.json"] {
        let text = table::page(&format!("../docs/deploy/monitoring/{file}")).replace('\\', "");
        let asked = asked(&text);
        assert!(asked.len() > 15, "too few queries found in {file}");
        for (name, labels) in asked {
            assert!(
                body.contains(&format!("# TYPE {name} ")),
                "{file} queries the unknown metric {name}"
            );
            for label in labels.split(", ").map(str::trim).filter(|label| !label.is_empty()) {
                let (label, values) = label.split_once(['=', '!']).unwrap();
                for value in values.trim_matches(['=', '~', '"']).split('|') {
                    let said = format!("{label}=\"{value}\"");
                    let there = |line: &str| line.starts_with(name) && line.contains(&said);
                    // A healthy node has no samples of problems. `spec_problems` checks the kinds.
                    let is_problem = name.starts_with("pico_problem");
                    let there = label == "job" || is_problem || body.lines().any(there);
                    assert!(there, "{file} queries {name} with the unknown label {said}");
                }
            }
        }
    }
}

#[test]
fn openmetrics_output_matches_the_spec_and_ends_with_eof() {
    let (head, body) = get(&mut rig(), "/metrics", "application/openmetrics-text");
    let kind = "content-type: application/openmetrics-text; version=1.0.0; charset=utf-8";
    assert!(head.contains(kind), "{head}");
    assert!(body.ends_with("\n# EOF\n"), "{body}");
    let rows = written();
    let told = scrape::families(&body);
    assert_eq!(told.len(), rows.len());
    for (told, row) in told.iter().zip(&rows) {
        let suffix = match row.kind.as_str() {
            "counter" => "_total",
            "info" => "_info",
            _ => "",
        };
        assert_eq!(format!("{}{suffix}", told.name), row.name);
        assert_eq!((&told.kind, &told.labels), (&row.kind, &row.labels), "{}", row.name);
        // The encoder appends a period to help text that lacks one.
        assert_eq!(told.help.trim_end_matches('.'), row.help.trim_end_matches('.'));
    }
    let units = body.lines().filter_map(|line| line.strip_prefix("# UNIT "));
    let units: BTreeSet<_> = units.filter_map(|unit| unit.split_once(' ')).collect();
    let page = table::page("metrics.md");
    for row in table::rows(&page, "metric").iter().filter(|row| row[2] != "-") {
        let name = row[0].trim_end_matches("_total");
        assert!(units.contains(&(name, row[2].as_str())), "{row:?}");
        assert!(name.ends_with(&row[2]), "the name must end with the unit: {row:?}");
    }
    assert_eq!(units.len(), table::rows(&page, "metric").iter().filter(|r| r[2] != "-").count());
}

#[test]
fn metric_names_and_labels_follow_prometheus_conventions() {
    for row in written() {
        let plain = |text: &str| text.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
        assert!(plain(&row.name) && row.labels.iter().all(|label| plain(label)), "{row:?}");
        assert_eq!(row.kind == "counter", row.name.ends_with("_total"), "{row:?}");
        assert!(row.name.starts_with("pico_") || row.name == "process_start_time_seconds");
        assert!(row.labels.iter().all(|label| label != "endpoint"), "unbounded label cardinality");
    }
}

fn description() -> Value {
    serde_json::from_str(&table::page("openapi.json")).unwrap()
}

/// Returns a validator for the response schema `name`. Unlike the published schema, it rejects
/// undocumented fields, so that a field cannot be left out of the description.
fn schema(name: &str) -> jsonschema::Validator {
    let mut components = description()["components"].take();
    close(&mut components["schemas"]);
    let root = json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "$ref": format!("#/components/schemas/{name}"),
        "components": components,
    });
    jsonschema::validator_for(&root).unwrap()
}

fn close(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            if fields.get("type").is_some_and(|kind| kind == "object") {
                // Only a free-form object, such as a tenant's metadata, stays open.
                if fields.get("additionalProperties") != Some(&Value::Bool(true)) {
                    fields.insert("additionalProperties".into(), false.into());
                }
            }
            fields.values_mut().for_each(close);
        }
        Value::Array(items) => items.iter_mut().for_each(close),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Returns the errors from validating a response against the schema `name`.
fn faults(name: &str, answer: &Value) -> Vec<String> {
    schema(name)
        .iter_errors(answer)
        .map(|fault| format!("{fault} at {}", fault.instance_path()))
        .collect()
}

#[test]
fn status_responses_match_the_openapi_schemas() {
    let mut rig = rig();
    let gone = Agent::online(&mut rig, 1, "gone");
    rig.lose(gone.at);
    let peer = "192.0.2.7:5".parse().unwrap();
    let failure = host::HandshakeFailure::new(Port::Upstream, peer, None, TlsError::Refused(48));
    rig.input(1, host::Input::Letter(Message::Worker(ToWorker::HandshakeFailed(failure.into()))));
    rig.pass(std::time::Duration::from_secs(1));
    let cases = [
        ("/status/agents", "Agents"),
        ("/status/offline", "OfflineEndpoints"),
        ("/status/history", "UnattributedHistory"),
        ("/status/history/gone", "EndpointHistory"),
        ("/status/traffic", "TrafficSummary"),
        ("/status/traffic/endpoints", "TrafficList"),
        ("/status/traffic/endpoints/a", "TrafficEndpoint"),
        ("/status/clients", "Clients"),
        ("/status/failures", "Traces"),
        ("/status/requests/failed", "Traces"),
        ("/status/problems", "Problems"),
        ("/status/access?url=a", "Explanation"),
        ("/status/cluster", "ClusterHealth"),
        ("/status/nodes", "Nodes"),
        ("/status/endpoints?limit=1", "Endpoints"),
        ("/status/endpoints/a", "Endpoint"),
        ("/status/tunnels", "Tunnels"),
        ("/status/gossip", "Gossip"),
        ("/status/certificates", "Certificates"),
        ("/status/revocations", "Revocations"),
    ];
    let (none, described) = (Map::new(), description());
    let paths = described["paths"].as_object().unwrap_or(&none).iter();
    let paths = paths.filter(|(name, _)| MANAGEMENT.iter().all(|(_, path, _)| path != name));
    let read = paths.filter(|(_, path)| path.get("get").is_some()).count();
    assert_eq!(cases.len(), read, "every documented path needs a test case");
    for (path, name) in cases {
        let (head, body) = get(&mut rig, path, "*/*");
        assert!(head.starts_with("HTTP/1.1 200 "), "{path}: {head}");
        let answer: Value = serde_json::from_str(&body).unwrap();
        assert_eq!(faults(name, &answer), [""; 0], "{path}: {body}");
        // An extra field or a missing field must fail validation.
        let mut more = answer.clone();
        more["surprise"] = 1.into();
        assert_ne!(faults(name, &more), [""; 0]);
        let mut less = answer;
        less.as_object_mut().unwrap().remove("node");
        assert_ne!(faults(name, &less), [""; 0]);
    }
}

/// The method, path and body of a request for each operation of the management API.
const MANAGEMENT: [(&str, &str, &str); 34] = [
    ("get", "/whoami", ""),
    (
        "put",
        "/tenants/{tenant}",
        r#"{"limits": {"bandwidth": 9}, "metadata": {"a": 1}, "ports": 1}"#,
    ),
    ("patch", "/tenants/{tenant}", r#"{"limits": {"tunnels": 1, "bandwidth": null}}"#),
    ("post", "/tenants/{tenant}/credentials", r#"{"endpoints": ["acme"], "lifetime": 60}"#),
    ("patch", "/tenants/{tenant}/credentials/{id}", r#"{"description": "a"}"#),
    ("put", "/rules/{endpoint}", r#"{"users": ["a:b"], "paths": ["/"], "methods": ["GET"]}"#),
    ("patch", "/rules/{endpoint}", r#"{"paths": null, "networks": ["::1"]}"#),
    ("put", "/domains/{host}", r#"{"endpoint": "acme"}"#),
    ("patch", "/domains/{host}", r#"{"endpoint": "acme-api"}"#),
    ("post", "/ports", r#"{"endpoint": "acme"}"#),
    ("put", "/ports/{port}", r#"{"endpoint": "acme-db", "protocols": ["udp"]}"#),
    ("patch", "/ports/{port}", r#"{"protocols": ["tcp"]}"#),
    ("get", "/ports", ""),
    ("get", "/ports/{port}", ""),
    ("get", "/tenants", ""),
    ("get", "/tenants/{tenant}", ""),
    ("get", "/tenants/{tenant}/credentials", ""),
    ("get", "/tenants/{tenant}/credentials/{id}", ""),
    ("get", "/rules", ""),
    ("get", "/rules/{endpoint}", ""),
    ("get", "/domains", ""),
    ("get", "/domains/{host}", ""),
    ("get", "/usage", ""),
    ("get", "/usage.csv", ""),
    ("get", "/credentials", ""),
    ("get", "/status/audit", ""),
    ("post", "/backup", "{}"),
    ("post", "/restore", ""),
    ("delete", "/ports/{port}", ""),
    ("delete", "/domains/{host}", ""),
    ("delete", "/rules/{endpoint}", ""),
    ("delete", "/tenants/{tenant}/credentials/{id}", ""),
    ("delete", "/tenants/{tenant}", ""),
    ("post", "/tenants/{tenant}/restore", ""),
];

#[test]
fn management_requests_and_responses_match_the_openapi_schemas() {
    let mut rig = Rig::with(1, |config| {
        config.token_ports = vec![Port::Admin];
        config.public_ports =
            Some(pico_core::node::PortRange::new(Some([127, 0, 0, 1].into()), 9..=9));
    });
    rig.grant = Some(Grant { lasts: std::time::Duration::from_hours(1), ..Grant::default() });
    let unix_time = UnixTime::from_unix(1_800_000_000);
    rig.node.handle(rig.now, host::Input::Wall(unix_time));
    rig.input(0, host::Input::Wall(unix_time));
    let mut described = description();
    close(&mut described);
    let check = |message: &Value, json: &str| {
        let mut root = message["content"]["application/json"]["schema"].clone();
        assert!(root.is_object(), "no schema describes {json}");
        root["components"] = described["components"].clone();
        let json: Value = serde_json::from_str(json).unwrap();
        jsonschema::validate(&root, &json).unwrap();
        json
    };
    let mut id = String::new();
    let mut backup = String::new();
    for (method, path, body) in MANAGEMENT {
        let operation = &described["paths"][path][method];
        let body = if path.ends_with("/restore") { &backup } else { body };
        if !body.is_empty() {
            check(&operation["requestBody"], body);
        }
        let target = path.replace("{tenant}", "acme").replace("{endpoint}", "acme");
        let target = target.replace("{host}", "a.test").replace("{id}", &id).replace("{port}", "9");
        let mut send = |query: &str| {
            let at = rig.accept(0, Port::Admin);
            let line = format!("{} {target}{query} HTTP/1.1", method.to_uppercase());
            let headers = format!("authorization: Bearer t\r\ncontent-length: {}", body.len());
            rig.receive(
                at,
                format!("{line}\r\nhost: localhost\r\n{headers}\r\n\r\n{body}").as_bytes(),
            );
            rig.text(at)
        };
        let mut text = send("");
        if text.contains("confirmation_required") {
            assert_eq!(operation["responses"]["409"]["$ref"], "#/components/responses/Conflict");
            check(
                &described["components"]["responses"]["Conflict"],
                text.split_once("\r\n\r\n").unwrap().1,
            );
            text = send("?confirm=true");
        }
        let (head, json) = text.split_once("\r\n\r\n").unwrap();
        if operation["responses"]["200"]["content"]["text/csv"].is_object() {
            assert!(head.contains("text/csv") && json.starts_with("tenant,"), "{text}");
            continue;
        }
        let response = check(&operation["responses"][head.split(' ').nth(1).unwrap()], json);
        id = response["id"].as_str().map_or(id, String::from);
        if path == "/backup" {
            backup = json.into();
        }
    }
}

#[test]
fn error_responses_match_the_openapi_schema() {
    let mut rig = rig();
    let described = description();
    let cases = [
        ("/status/nodes", "?limit=x", 400),
        ("/status/endpoints/{endpoint}", "nobody", 404),
        ("/status/tunnels", "?node=nobody", 404),
    ];
    for (path, more, status) in cases {
        let target = format!("{}{more}", path.trim_end_matches("{endpoint}"));
        let (head, body) = get(&mut rig, &target, "*/*");
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{target}: {head}");
        let answer: Value = serde_json::from_str(&body).unwrap();
        assert_eq!(faults("Error", &answer), [""; 0], "{target}: {body}");
        let responses = &described["paths"][path]["get"]["responses"];
        assert!(responses.get(status.to_string()).is_some(), "{path} does not document {status}");
    }
}

#[test]
fn openapi_document_is_served_unchanged() {
    let (head, body) = get(&mut rig(), "/openapi.json", "*/*");
    assert!(head.contains("content-type: application/json"), "{head}");
    assert_eq!(body, table::page("openapi.json"));
    assert_eq!(description()["openapi"], "3.1.0");
}

#[test]
fn dashboard_loads_no_external_resources() {
    let mut rig = rig();
    let (head, home) = get(&mut rig, "/", "text/html");
    assert!(head.contains("content-type: text/html"), "{head}");
    let policy = head.lines().find(|line| line.starts_with("content-security-policy: "));
    let policy = policy.expect("a policy");
    assert!(policy.contains("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    let (_, script) = get(&mut rig, "/page.js", "*/*");
    let (_, style) = get(&mut rig, "/page.css", "*/*");
    for text in [&home, &script, &style] {
        // The name of an XML namespace is never fetched.
        let text = text.replace("http://www.w3.org/2000/svg", "");
        assert!(!text.contains("http://") && !text.contains("https://") && !text.contains("//cdn"));
    }
    // The content security policy would block inline styles and event handlers.
    assert!(!home.contains(" style=") && !home.contains("<style") && !home.contains(" onclick="));
    assert!(
        !script.contains("innerHTML") && !script.contains("eval("),
        "the script can inject markup"
    );
}
