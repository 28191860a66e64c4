//! The command-line options of `pico bench http`.

use crate::commands::{flag, option, tls, token_variable};
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use http::Method;
use pico_core::head::{Fields, RequestHead};
use pico_core::host::Transport;
use pico_io::config::{Refusal, parse_count, parse_positive_duration, parse_size};
use pico_io::parse::address::{format_host_port, split_url};
use pico_io::transport::tls::Profile;
use std::time::Duration;

/// A benchmark's settings: the target, the request and the load.
#[derive(Debug)]
pub struct Plan {
    /// The target's host name or IP address.
    pub host: String,
    /// The target's port.
    pub port: u16,
    /// The TLS settings, or `None` for plain HTTP.
    pub tls: Option<Profile>,
    /// The request target: the path and query.
    pub target: String,
    /// The request method.
    pub method: Method,
    /// Extra request headers.
    pub fields: Vec<(String, String)>,
    /// The endpoints to request in round-robin order. If empty, no `x-pico-endpoint` header is
    /// sent.
    pub endpoints: Vec<String>,
    /// Size of each request body, in bytes.
    pub body: usize,
    /// Total number of connections.
    pub connections: usize,
    /// Concurrent requests per HTTP/2 connection. 0 selects HTTP/1, with one request at a time.
    pub streams: usize,
    /// The rate in requests per second, independent of response times (open loop). With `None`,
    /// each connection sends its next request when it receives a response (closed loop).
    pub rate: Option<u64>,
    /// How long to send requests.
    pub duration: Duration,
    /// Maximum time to wait for response headers.
    pub timeout: Duration,
    /// Number of worker threads.
    pub workers: u16,
    /// Whether to print the result as JSON.
    pub json: bool,
}

impl Plan {
    pub(super) fn from_matches(matches: &ArgMatches) -> Result<Self, Refusal> {
        let word = |name: &str| matches.get_one::<String>(name).map_or("", String::as_str);
        let flag_error = |name: &'static str| move |why| Refusal(format!("--{name}: {why}"));
        let server = matches.get_one::<String>(SERVER_ARG).map(String::as_str);
        let url = server.unwrap_or_else(|| word(URL_ARG));
        let ((host, port), target, secure) =
            split_url(url, &["http"]).map_err(|why| Refusal(format!("URL: {why}")))?;
        let tls = tls::build_profile(matches, &host, secure, "URL", None)?;
        let target = if target.is_empty() { "/" } else { target }.to_owned();
        let body = parse_size(word(BODY_ARG)).map_err(flag_error(BODY_ARG))?;
        if body > BODY_MAX {
            return Err(Refusal(format!("--{BODY_ARG}: expected at most {BODY_MAX} bytes")));
        }
        let method = match word(METHOD_ARG) {
            "" if body > 0 => Method::POST,
            "" => Method::GET,
            text => Method::from_bytes(text.to_ascii_uppercase().as_bytes())
                .map_err(|_| Refusal(format!("--{METHOD_ARG}: expected a method, not {text:?}")))?,
        };
        let mut endpoints = Vec::new();
        for text in matches.get_many::<String>(ENDPOINT_ARG).into_iter().flatten() {
            endpoints.extend(expand_endpoint_range(text).map_err(flag_error(ENDPOINT_ARG))?);
        }
        let mut fields = Vec::new();
        for text in matches.get_many::<String>(HEADER_ARG).into_iter().flatten() {
            fields.push(parse_header(text).map_err(flag_error(HEADER_ARG))?);
        }
        // The positional URL can be any site, which must not receive the token.
        if let Some(invite) = server.and_then(|url| token_variable::read_or_warn(Some(url)))
            && let Some(token) = invite.profile.token
        {
            fields.push(("x-pico-authorization".into(), format!("Bearer {token}")));
        }
        let rate = matches.get_one::<String>(RATE_ARG).map(|text| parse_count(text, RATE_MAX));
        let rate = rate.transpose().map_err(flag_error(RATE_ARG))?;
        let workers = parse_count(word(WORKERS_ARG), 64).map_err(flag_error(WORKERS_ARG))?;
        let connections =
            parse_count(word(CONNECTIONS_ARG), 65_536).map_err(flag_error(CONNECTIONS_ARG))?;
        let streams = match word(STREAMS_ARG) {
            "" => usize::from(matches.get_flag(tls::HTTP2_ARG)),
            text => parse_count(text, 1000).map_err(flag_error(STREAMS_ARG))?,
        };
        Ok(Self {
            host,
            port,
            tls,
            target,
            method,
            fields,
            endpoints,
            body,
            connections,
            streams,
            rate: rate.map(|rate| u64::try_from(rate).unwrap_or(u64::MAX)),
            duration: parse_positive_duration(word(DURATION_ARG))
                .map_err(flag_error(DURATION_ARG))?,
            timeout: parse_positive_duration(word(TIMEOUT_ARG)).map_err(flag_error(TIMEOUT_ARG))?,
            workers: u16::try_from(workers.min(connections)).unwrap_or(1),
            json: matches.get_flag(JSON_ARG),
        })
    }

    /// Returns the transport for new connections: TLS or plain TCP.
    pub(super) fn transport(&self) -> Transport {
        if self.tls.is_some() { Transport::Profile(0) } else { Transport::Plain }
    }

    /// Builds the request line and headers for an endpoint.
    pub(super) fn request_head(&self, endpoint: Option<&str>) -> RequestHead {
        let mut fields = Fields::new();
        if !self.fields.iter().any(|(name, _)| name.eq_ignore_ascii_case("host")) {
            fields.push(b"Host", format_host_port(&self.host, self.port).as_bytes());
        }
        if let Some(endpoint) = endpoint {
            fields.push(b"x-pico-endpoint", endpoint.as_bytes());
        }
        for (name, value) in &self.fields {
            fields.push(name.as_bytes(), value.as_bytes());
        }
        if self.body > 0 {
            fields.push(b"Content-Length", self.body.to_string().as_bytes());
        }
        RequestHead::new(self.method.clone(), self.target.as_bytes(), fields)
    }
}

/// Expands an endpoint range: `shop-{1..100}` yields 100 names, and `shop` yields one.
fn expand_endpoint_range(text: &str) -> Result<Vec<String>, String> {
    let wrong = || format!("expected a name or a range such as shop-{{1..100}}, not {text:?}");
    let Some((before, rest)) = text.split_once('{') else { return Ok(vec![text.to_owned()]) };
    let (range, after) = rest.split_once('}').ok_or_else(wrong)?;
    let (from, to) = range.split_once("..").ok_or_else(wrong)?;
    let (from, to): (u32, u32) =
        from.parse().ok().zip(to.parse().ok()).filter(|(from, to)| from <= to).ok_or_else(wrong)?;
    if to - from >= ENDPOINTS_MAX {
        return Err(format!("expected at most {ENDPOINTS_MAX} endpoints"));
    }
    Ok((from..=to).map(|number| format!("{before}{number}{after}")).collect())
}

/// Parses a `name: value` header, rejecting headers that control framing or the connection.
fn parse_header(text: &str) -> Result<(String, String), String> {
    let wrong = || format!("expected NAME: VALUE, not {text:?}");
    let (name, value) = text.split_once(':').ok_or_else(wrong)?;
    let name = name.trim();
    let value = value.trim();
    let fine = http::HeaderName::from_bytes(name.as_bytes()).is_ok()
        && http::HeaderValue::from_str(value).is_ok();
    let framing = ["content-length", "transfer-encoding", "connection", "upgrade"];
    if !fine {
        return Err(wrong());
    }
    if framing.iter().any(|word| name.eq_ignore_ascii_case(word)) {
        return Err(format!("cannot set {name}: pico bench manages this header; remove it"));
    }
    Ok((name.to_owned(), value.to_owned()))
}

/// Defines `pico bench http` and its flags.
pub(super) fn command() -> Command {
    Command::new("http")
        .about("Send HTTP requests and measure latency and throughput")
        .after_help(EXAMPLES)
        .arg(
            Arg::new(URL_ARG)
                .value_name("URL")
                .value_hint(ValueHint::Url)
                .default_value("http://localhost:8001/")
                .help("URL to send requests to"),
        )
        .args([
            option(SERVER_ARG, "URL", "Like URL, for a Pico server that needs PICO_TOKEN")
                .long("url")
                .conflicts_with(URL_ARG)
                .hide_short_help(true),
            option(
                ENDPOINT_ARG,
                "NAME",
                "Endpoint, or a range such as 'shop-{1..100}'; repeatable",
            )
            .action(ArgAction::Append),
            option(CONNECTIONS_ARG, "NUMBER", "Number of connections").default_value("64"),
            flag(tls::HTTP2_ARG, "Use HTTP/2"),
            option(STREAMS_ARG, "NUMBER", "Concurrent requests per HTTP/2 connection [default: 1]")
                .requires(tls::HTTP2_ARG),
            option(RATE_ARG, "NUMBER", "Fixed rate in requests per second [default: unlimited]"),
            option(DURATION_ARG, "DURATION", "How long to send requests").default_value("10s"),
            option(METHOD_ARG, "METHOD", "HTTP method [default: GET, or POST with a body]"),
            option(BODY_ARG, "SIZE", "Size of each request body").default_value("0"),
            option(HEADER_ARG, "HEADER", "Extra request header, as NAME: VALUE; repeatable")
                .action(ArgAction::Append),
            option(TIMEOUT_ARG, "DURATION", "Maximum time to wait for response headers")
                .default_value("30s"),
            option(WORKERS_ARG, "NUMBER", "Number of worker threads").default_value("1"),
            flag(JSON_ARG, "Print the result as JSON"),
        ])
        .args(tls::arguments())
}

const URL_ARG: &str = "url";
const SERVER_ARG: &str = "server";
const ENDPOINT_ARG: &str = "endpoint";
const CONNECTIONS_ARG: &str = "connections";
const STREAMS_ARG: &str = "streams";
const RATE_ARG: &str = "rate";
const DURATION_ARG: &str = "duration";
const METHOD_ARG: &str = "method";
const BODY_ARG: &str = "body";
const HEADER_ARG: &str = "header";
const TIMEOUT_ARG: &str = "timeout";
const WORKERS_ARG: &str = "workers";
const JSON_ARG: &str = "json";

/// Maximum request body size. The body is allocated for each request.
const BODY_MAX: usize = 64 << 20;
const ENDPOINTS_MAX: u32 = 1_000_000;
const RATE_MAX: usize = 10_000_000;

pub(super) const EXAMPLES: &str = "\
With --rate, latency is measured from the time a request was scheduled, so it includes any wait for
a free connection (this avoids coordinated omission). Without --rate, each connection sends its next
request as soon as it receives a response. After --duration, the command waits up to --timeout for
outstanding responses.

The report counts these as failures:
  - a request without a response
  - a truncated response (cut)
  - a response with status 400 or above, listed by the error code in its body if there is one
  - a failed connection attempt (unreachable, or the TLS error), even if no request needed it
The exit code is 1 if no request succeeded.

Examples:
  pico bench http --endpoint my-endpoint
      Send requests as fast as possible on 64 connections for 10 seconds
  pico bench http --endpoint my-endpoint --rate 500 --connections 200 --duration 1m
      Send 500 requests per second, regardless of response times
  pico bench http http://pico.example.com --endpoint 'shop-{1..1000}' --body 10KiB --json
      Send POST requests to 1,000 endpoints in turn and print the result as JSON
  pico bench http --endpoint my-endpoint --http2 --connections 4 --streams 32
      Send 128 concurrent requests on 4 HTTP/2 connections
  pico bench http https://localhost:8001 --endpoint my-endpoint --tls.root-cas ca.pem
      Use TLS and trust the CA in ca.pem";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numeric_range_expands_to_several_endpoint_names() {
        assert_eq!(expand_endpoint_range("shop"), Ok(vec!["shop".to_owned()]));
        assert_eq!(expand_endpoint_range("a{1..3}b").unwrap(), ["a1b", "a2b", "a3b"]);
        for wrong in ["{", "a{1}", "a{3..1}", "a{x..y}", "a{0..1000000}"] {
            assert!(expand_endpoint_range(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn malformed_and_framing_headers_are_rejected() {
        assert_eq!(parse_header("A: b: c"), Ok(("A".into(), "b: c".into())));
        for wrong in ["A", "A b: c", "Content-Length: 3", "A: \u{7}"] {
            assert!(parse_header(wrong).is_err(), "{wrong:?}");
        }
    }
}
