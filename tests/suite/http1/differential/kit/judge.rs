//! Checks that, according to h11, the messages that Pico forwarded mean the same as the messages
//! that it received.

use super::peer::{Ask, Peer, Read};
use super::text::Exchange;
use pico_core::Limits;
use pico_laws::model::http::{self, Message, carried};
use pico_sim::chain::{Ending, Played};

/// The outcome of each request, and the known differences between Pico and h11 that occurred.
pub(crate) type Outcomes = Vec<String>;

/// A known case in which Pico accepts input that h11 rejects. `differential.rs` lists the reasons.
struct Difference {
    name: &'static str,
    /// The prefix of h11's error message.
    error: &'static str,
    /// Returns whether the input contains the construct that h11 rejects.
    is_in: fn(&[u8]) -> bool,
}

const DIFFERENCES: [Difference; 10] = [
    Difference {
        name: "an empty line before an answer",
        error: "no response line received",
        is_in: |text| {
            text.starts_with(b"\r\n") || says(text, b"\n\r\n\r\n") || says(text, b"\n\n\r\n")
        },
    },
    Difference {
        name: "several blanks in a status line",
        error: "illegal status line",
        is_in: |text| says(text, b"http/1.1  "),
    },
    Difference {
        name: "a blank before the colon, in an answer",
        error: "illegal header line",
        is_in: |text| [b" :", b"\t:"].iter().any(|two| text.windows(2).any(|at| at == *two)),
    },
    Difference {
        name: "a target that is not ASCII",
        error: "illegal request line",
        is_in: |text| !text.is_ascii(),
    },
    Difference {
        name: "an empty line before a request",
        error: "no request line received",
        is_in: |text| text.starts_with(b"\r\n") || text.windows(4).any(|four| four == b"\r\n\r\n"),
    },
    Difference {
        name: "a blank before a chunk extension",
        error: "illegal chunk header",
        is_in: |text| [b" ;", b"\t;"].iter().any(|two| text.windows(2).any(|at| at == *two)),
    },
    Difference {
        name: BODILESS,
        error: "bad Content-Length",
        is_in: |text| says(text, b"content-length:"),
    },
    Difference {
        name: BODILESS,
        error: "conflicting Content-Length headers",
        is_in: |text| says(text, b"content-length:"),
    },
    Difference {
        name: "chunks that are announced twice, in an answer",
        error: "multiple Transfer-Encoding headers",
        is_in: |text| says(text, b"transfer-encoding:"),
    },
    Difference {
        name: BODILESS,
        error: "Only Transfer-Encoding: chunked is supported",
        is_in: |text| says(text, b"transfer-encoding:"),
    },
];

const BODILESS: &str = "a framing that means nothing, in an answer without a body";

fn says(text: &[u8], what: &[u8]) -> bool {
    text.to_ascii_lowercase().windows(what.len()).any(|at| at == what)
}

/// Returns whether two runs of an exchange, with the input split differently, have equivalent
/// outcomes.
///
/// The split may legitimately affect what follows these events:
///
/// - A message is truncated: how much of it is forwarded can differ.
/// - A request is retried: its connection may or may not have been a reused one.
/// - A request is answered early: it may or may not be complete by then, and either of two reasons
///   for rejecting it may be found first.
/// - A timeout expires.
/// - A service sends extra bytes after a response: its connection may already have been reused.
pub(crate) fn agree(one: &Outcomes, other: &Outcomes) -> bool {
    let ((one, one_ends), (other, other_ends)) = (settled(one), settled(other));
    let in_body = ["bad_framing", "head_too_large", "body_timeout"];
    let early = |code: &str| MISDIRECTED.contains(&code) || in_body.contains(&code);
    let same = |(one, other): (&&str, &&str)| one == other || early(one) && early(other);
    let length = one.len() == other.len() || !one_ends || !other_ends;
    length && one.iter().zip(&other).all(same)
}

/// Returns the leading outcomes that do not depend on how the input is split, and whether they are
/// all of the outcomes.
fn settled(outcomes: &Outcomes) -> (Vec<&str>, bool) {
    let mut settled = Vec::new();
    for outcome in outcomes.iter().map(String::as_str) {
        if [CUT, REPEATED, RAW_CUT].contains(&outcome) {
            return (settled, false);
        }
        if !outcome.starts_with("difference: ") {
            settled.push(outcome);
        }
        let timed = outcome == TOO_MUCH || outcome.ends_with("_timeout");
        if timed || MISDIRECTED.contains(&outcome) {
            return (settled, false);
        }
    }
    (settled, true)
}

/// Checks one completed exchange, and returns its outcomes or a description of the mismatch.
pub(crate) fn judge(
    exchange: &Exchange,
    played: &Played,
    limits: &Limits,
    peer: &mut Peer,
) -> Result<Outcomes, String> {
    if let Some(why) = &played.wrong {
        return Err(format!("the service heard {why}"));
    }
    let mut outcomes = Vec::new();
    let texts = played.service.iter().map(|heard| &heard.bytes);
    let asks: Vec<Ask> =
        [&exchange.said].into_iter().chain(texts).map(|text| Ask::requests(text)).collect();
    let mut reads = peer.read(&asks).into_iter();
    let mut asked = reads.next().ok_or("nothing was read")?;
    let mut differs = |text: &[u8], error: &str| {
        let fits = |one: &&Difference| error.starts_with(one.error) && (one.is_in)(text);
        let found = DIFFERENCES.iter().find(fits);
        outcomes.extend(found.map(|one| format!("difference: {}", one.name)));
        found.is_some()
    };
    if let Some(error) = asked.error.clone()
        && differs(&exchange.said, &error)
    {
        asked.messages = http::requests(&exchange.said, limits).messages;
        asked.rests.clear();
    }
    let (served, behind) = in_order(played, reads.collect())?;
    let mut asks = Vec::new();
    for (request, (text, fin)) in served.iter().zip(&exchange.answers) {
        let asked = (method(request), has(request, "upgrade"));
        asks.push(Ask::responses(text, *fin, vec![asked]));
    }
    let mut said = peer.read(&asks);
    for ((read, request), (text, fin)) in said.iter_mut().zip(&served).zip(&exchange.answers) {
        if let Some(error) = read.error.clone()
            && differs(text, &error)
        {
            let upgrade = has(request, "upgrade");
            let model = http::responses(text, &method(request), upgrade, *fin, limits);
            read.messages = model.messages;
            read.rests = read.messages.iter_mut().map(raw_of).collect();
        }
    }
    let got = read_client(&asked, played, peer)?;
    let (asked, served, said, behind) = (&asked, &served, &said, &behind);
    let walk = Walk { asked, served, behind, said, outcomes, next: 0, over: None };
    walk.compare(&got, played)
}

/// Takes the bytes that the reference parser stored as the body of a 101 response, which belong to
/// the upgraded protocol.
fn raw_of(message: &mut Message) -> Option<Vec<u8>> {
    let switches = message.first[0] == b"101";
    message.whole |= switches;
    switches.then(|| std::mem::take(&mut message.body))
}

/// For each request, the bytes that the service received after it, or `None` if it was incomplete.
type Behind = Vec<Option<Vec<u8>>>;

/// Returns the requests that the service received, in order. Everything that it received must parse
/// as requests, except that the last request on a connection may be truncated, and that raw bytes
/// may follow an upgrade.
fn in_order(played: &Played, reads: Vec<Read>) -> Result<(Vec<Message>, Behind), String> {
    let (mut served, mut behind) = (Vec::new(), Vec::new());
    let mut heard = Vec::new();
    for read in reads {
        let upgraded = read.messages.iter().any(|message| has(message, "upgrade"));
        if let Some(error) = read.error.filter(|_| !upgraded) {
            return Err(format!("what the service heard is not read by h11: {error}"));
        }
        let mut rests = read.rests;
        rests.resize(read.messages.len(), None);
        heard.push((read.messages.into_iter().zip(rests), upgraded));
    }
    for (_, conn) in &played.requests {
        let next = heard.get_mut(*conn).and_then(|(messages, _)| messages.next());
        let (next, rest) = next.ok_or("the service heard a request of which h11 knows nothing")?;
        served.push(next);
        behind.push(rest);
    }
    let left = heard.into_iter().find_map(|(mut rest, upgraded)| rest.next().filter(|_| !upgraded));
    match left {
        Some((more, _)) => Err(format!("h11 reads one more request: {more:?}")),
        None => Ok((served, behind)),
    }
}

/// Parses the responses that the client received. The framing of a response depends on the request
/// method, and Pico answers a request that it could not parse as if it were a GET.
fn read_client(asked: &Read, played: &Played, peer: &mut Peer) -> Result<Read, String> {
    let heard = &played.client;
    let fin = heard.ending == Some(Ending::Fin);
    let mut methods: Vec<(String, bool)> =
        asked.messages.iter().map(|message| (method(message), has(message, "upgrade"))).collect();
    methods.push(("GET".into(), false));
    let read = peer.read(&[Ask::responses(&heard.bytes, fin, methods.clone())]).remove(0);
    let Some(error) = read.error.clone() else { return Ok(read) };
    // The connection ended inside a message, or before the final response.
    let cut = |error: &str| {
        error.starts_with("peer closed connection without sending complete")
            || error.starts_with("can't handle event type ConnectionClosed")
    };
    if cut(&error) {
        return Ok(read);
    }
    let at = read.messages.iter().filter(|message| is_final(message)).count().saturating_sub(1);
    if let Some(last) = methods.get_mut(at).filter(|(method, _)| method == "HEAD") {
        last.0 = "GET".into();
        let read = peer.read(&[Ask::responses(&heard.bytes, fin, methods)]).remove(0);
        if read.error.as_deref().is_none_or(cut) {
            return Ok(read);
        }
    }
    Err(format!("what the client heard is not read by h11: {error}"))
}

/// The state of a comparison between the client's requests, the requests that reached the service,
/// the service's responses, and the responses that reached the client.
struct Walk<'a> {
    asked: &'a Read,
    served: &'a [Message],
    behind: &'a Behind,
    said: &'a [Read],
    outcomes: Outcomes,
    /// The number of requests at the service that have been matched so far.
    next: usize,
    /// The reason why no further request may follow on this connection, if there is one.
    over: Option<&'static str>,
}

impl Walk<'_> {
    fn compare(mut self, got: &Read, played: &Played) -> Result<Outcomes, String> {
        let mut interim = Vec::new();
        let mut number = 0;
        for (place, message) in got.messages.iter().enumerate() {
            if !is_final(message) {
                interim.push(message);
                continue;
            }
            if let Some(why) = self.over {
                return Err(format!("another response, though {why}"));
            }
            self.answer(number, &interim, message)?;
            if message.first[0] == b"101" {
                self.raw(number, got.rests.get(place), played)?;
                return Ok(self.outcomes);
            }
            if !self.asked.messages.get(number).is_some_and(lasts) {
                self.over = self.over.or(Some("the request was the last of its connection"));
            }
            if !message.lasts {
                self.over = self.over.or(Some("the response was the last of its connection"));
            }
            number += 1;
            interim.clear();
        }
        // At most one request may have reached the service without a response, possibly twice
        // because of a retry.
        for served in self.served.get(self.next..).unwrap_or_default() {
            if let Some(why) = self.over {
                return Err(format!("another request was forwarded, though {why}: {served:?}"));
            }
            self.arrived(number, served)?;
        }
        if self.next < self.served.len() {
            self.outcomes.push(CUT.into());
        }
        Ok(self.outcomes)
    }

    /// Checks the bytes after the 101 response to request `number`. Each side must receive the
    /// other's bytes unchanged, or a prefix of them if the connection was lost.
    fn raw(
        &mut self,
        number: usize,
        got: Option<&Option<Vec<u8>>>,
        played: &Played,
    ) -> Result<(), String> {
        let at = self.next.checked_sub(1).ok_or("a switch to what was never asked")?;
        let granted = |said: &Read| {
            let place = said.messages.iter().position(|message| message.first[0] == b"101");
            place.and_then(|place| said.rests.get(place).cloned().flatten())
        };
        let lost = |ending: Option<Ending>| ending == Some(Ending::Lost);
        let heard = played.requests.get(at).and_then(|(_, conn)| played.service.get(*conn));
        let asked = self.asked.rests.get(number).cloned().flatten();
        for (what, sent, came, cut) in [
            ("service", asked, self.behind.get(at), heard.is_some_and(|one| lost(one.ending))),
            ("client", self.said.get(at).and_then(granted), got, lost(played.client.ending)),
        ] {
            let (Some(sent), Some(Some(came))) = (sent, came) else { continue };
            let outcome = if sent == *came { RAW } else { RAW_CUT };
            if sent != *came && !(cut && sent.starts_with(came)) {
                let (sent, came) = (sent.escape_ascii(), came.escape_ascii());
                return Err(format!("raw bytes to the {what}: {came} for {sent}"));
            }
            self.outcomes.push(outcome.into());
        }
        Ok(())
    }

    /// Checks the final response `message` and the `interim` responses to request `number`.
    fn answer(
        &mut self,
        number: usize,
        interim: &[&Message],
        message: &Message,
    ) -> Result<(), String> {
        let waiting = self.served.get(self.next);
        let served = waiting.is_some_and(|one| self.arrived(number, one).is_ok());
        let Some(code) = own_code(message, served) else {
            let at = self.take(number)?;
            self.answered(number, at, interim, message)?;
            let status = String::from_utf8_lossy(&message.first[0]).into_owned();
            self.outcomes.push(if message.whole { status } else { CUT.into() });
            if self.said.get(at).is_some_and(|said| said.more) {
                self.outcomes.push(TOO_MUCH.into());
            }
            return Ok(());
        };
        if REFUSALS.contains(&&*code) {
            // The defect may have been in the body, after the head had already been forwarded.
            if let Some(cut) = waiting.filter(|cut| !cut.whole) {
                self.arrived(number, cut)?;
                self.next += 1;
            }
            self.over = Some("what was refused is the last of its connection");
        } else if MISDIRECTED.contains(&&*code) {
            if !interim.is_empty() {
                return Err("interim responses to what was not forwarded".into());
            }
        } else if FAILURES.contains(&&*code) {
            self.take(number)?;
        } else {
            return Err(format!("the code {code}"));
        }
        self.outcomes.push(code);
        Ok(())
    }

    /// Matches request `number` with the next request at the service, and with its retry if there
    /// was one. Only read-only requests may be retried. Returns the index of the attempt that was
    /// answered.
    fn take(&mut self, number: usize) -> Result<usize, String> {
        let next = self.next;
        self.next += 1;
        let found = self.served.get(next).ok_or("an answer to what was never forwarded")?;
        self.arrived(number, found)?;
        if let Some(again) =
            self.served.get(next + 1).filter(|one| self.arrived(number, one).is_ok())
        {
            let safe = ["GET", "HEAD", "OPTIONS"];
            if !safe.contains(&&*method(again)) {
                return Err(format!("request {number} was forwarded twice"));
            }
            self.outcomes.push(REPEATED.into());
            self.next += 1;
            return Ok(next + 1);
        }
        Ok(next)
    }

    fn arrived(&self, number: usize, served: &Message) -> Result<(), String> {
        let asked = self.asked.messages.get(number);
        let asked = asked.ok_or_else(|| format!("h11 reads no request {number}: {served:?}"))?;
        carried::request(asked, served).map_err(|why| format!("request {number}: {why}"))
    }

    /// Checks that the client's `interim` responses and final `message` match the service's
    /// response to its request at index `at`, which is the client's request `number`.
    fn answered(
        &self,
        number: usize,
        at: usize,
        interim: &[&Message],
        message: &Message,
    ) -> Result<(), String> {
        let Some(read) = self.said.get(at) else {
            let plain = message.first[0] == b"204";
            return if plain { Ok(()) } else { Err("an answer that was not given".into()) };
        };
        let said =
            read.messages.iter().find(|message| is_final(message)).ok_or_else(|| {
                format!("h11 reads no answer {at}: {:?}, and Pico does", read.error)
            })?;
        carried::response(said, message).map_err(|why| format!("answer {at}: {why}"))?;
        let sent = read.messages.iter().filter(|message| !is_final(message));
        let sent: Vec<&Message> = sent.collect();
        if interim.is_empty() && self.asked.messages[number].old {
            return Ok(());
        }
        if sent.len() != interim.len() {
            return Err(format!("{} interim responses for {}", interim.len(), sent.len()));
        }
        for (sent, came) in sent.iter().zip(interim) {
            carried::response(sent, came).map_err(|why| format!("before answer {at}: {why}"))?;
        }
        Ok(())
    }
}

fn is_final(message: &Message) -> bool {
    message.first[0] == b"101" || !message.first[0].starts_with(b"1")
}

/// Returns whether the connection stays open after `message`. This adds HTTP/1.0 keep-alive, which
/// h11 does not support.
fn lasts(message: &Message) -> bool {
    let options =
        message.fields.iter().filter(|(name, _)| name.eq_ignore_ascii_case(b"connection"));
    let mut options = options.flat_map(|(_, value)| value.split(|byte| *byte == b','));
    let keeps = options.any(|one| one.trim_ascii().eq_ignore_ascii_case(b"keep-alive"));
    message.lasts || message.old && keeps
}

fn has(message: &Message, name: &str) -> bool {
    message.fields.iter().any(|(other, _)| other.eq_ignore_ascii_case(name.as_bytes()))
}

fn method(message: &Message) -> String {
    String::from_utf8_lossy(&message.first[0]).into_owned()
}

/// Returns the error code of a response that Pico generated itself, or `None` for a forwarded
/// response, which never has a `Content-Type` here. A response to HEAD has no body with a code, so
/// its code is inferred from what happened to the request.
fn own_code(message: &Message, served: bool) -> Option<String> {
    if !has(message, "content-type") {
        return None;
    }
    let value = serde_json::from_slice::<serde_json::Value>(&message.body).ok();
    let code = value.as_ref().and_then(|value| value.get("code")?.as_str());
    let guess = match (message.first[0].starts_with(b"5"), served, message.lasts) {
        (true, true, _) => FAILURES[0],
        (true, false, _) | (false, _, true) => MISDIRECTED[0],
        (false, _, false) => REFUSALS[0],
    };
    Some(code.unwrap_or(guess).to_owned())
}

const TOO_MUCH: &str = "more behind an answer than belongs to it";
const REPEATED: &str = "repeated";
const CUT: &str = "cut, or nothing at all";
const RAW: &str = "raw bytes, all of them";
const RAW_CUT: &str = "raw bytes, cut";
/// Error codes that close the connection, because the start of the next request is unknown.
const REFUSALS: [&str; 7] = [
    "bad_request",
    "bad_framing",
    "head_too_large",
    "target_too_long",
    "not_implemented",
    "head_timeout",
    "body_timeout",
];
/// Error codes for well-formed requests that cannot be routed.
const MISDIRECTED: [&str; 3] = ["missing_endpoint", "invalid_endpoint", "no_upstream"];
/// Error codes for requests that were forwarded but got no usable response.
const FAILURES: [&str; 3] = ["bad_response", "upstream_timeout", "upstream_lost"];
