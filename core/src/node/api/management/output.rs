//! The results of the management API's handlers.

use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::api::management::Warnings;
use crate::cluster::management::Registry;
use crate::node::api::admin::Response;
use crate::node::api::query::QueryError;
use crate::proxy::local_response::{self, Reply};
use core::fmt::Display;
use serde::Serialize;
use serde_json::{Map, Value, json};

/// A successful response.
#[derive(Debug)]
pub(in crate::node) struct Output {
    status: u16,
    pub(super) fields: Map<String, Value>,
    /// The objects with only the grants that the request states, unless it states all its effects.
    pub(super) stated_objects: Option<Box<Registry>>,
    /// Whether a waiting node must now serve with the records that it has.
    pub(in crate::node) ends_wait: bool,
    /// The response, if it is not JSON.
    raw_reply: Option<Box<Reply>>,
}

/// An error response (`spec/management.md`).
#[derive(Debug)]
pub(in crate::node) struct Error {
    status: u16,
    code: &'static str,
    message: String,
    /// Further keys of the response.
    details: Vec<(&'static str, Value)>,
    /// Whether the cause may disappear once gossip has caught up.
    pub(super) is_transient: bool,
}

impl Output {
    /// Creates a 200 response from a value that serializes as a JSON object.
    pub(super) fn new(value: &impl Serialize) -> Self {
        Self {
            status: 200,
            fields: super::transaction::to_json_fields(value),
            raw_reply: None,
            stated_objects: None,
            ends_wait: false,
        }
    }

    /// Creates the response for one page of the list `name`, without copying its items.
    pub(super) fn page(name: &str, items: Vec<Value>, next: Value) -> Self {
        let fields = Map::from_iter([(name.into(), Value::Array(items)), ("next".into(), next)]);
        Self { fields, ..Self::new(&()) }
    }

    /// Creates a response in another format than JSON.
    pub(super) fn raw(reply: Reply) -> Self {
        Self { raw_reply: Some(Box::new(reply)), ..Self::new(&()) }
    }

    /// Creates the response to a deletion, which changes nothing if it is repeated.
    pub(super) fn deleted() -> Self {
        Self::new(&json!({ "deleted": true }))
    }

    /// Sets the status to 201 if the object is new.
    pub(super) fn with_created_status(self, is_new: bool) -> Self {
        Self { status: if is_new { 201 } else { 200 }, ..self }
    }

    pub(in crate::node) fn has_warning(&self, code: &str) -> bool {
        let codes = self.fields.get("warning_codes").and_then(Value::as_array);
        codes.is_some_and(|all| all.iter().any(|known| known == code))
    }

    /// Adds the warnings whose codes the response does not have yet.
    pub(super) fn add_new_warnings(&mut self, warnings: &Warnings) {
        for (code, text) in warnings.codes.iter().zip(&warnings.texts) {
            if !self.has_warning(code) {
                self.add_warning(code, text);
            }
        }
    }

    /// Adds a sentence for people, with its stable code from `spec/management.md`.
    pub(in crate::node) fn add_warning(&mut self, code: &str, text: &str) {
        for (key, item) in [("warnings", text), ("warning_codes", code)] {
            if let Value::Array(all) = self.fields.entry(key).or_insert_with(|| json!([])) {
                all.push(item.into());
            }
        }
    }
}

impl Error {
    pub(super) fn new(status: u16, code: &'static str, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into(), details: Vec::new(), is_transient: false }
    }

    /// Reports an invalid field of the body, or an invalid name in the path.
    pub(super) fn invalid(field: &str, why: impl Display) -> Self {
        let field = format!("{field:.64}");
        Self::new(400, "invalid_field", format!("{field}: {why}")).with_detail("field", &field)
    }

    /// Adds a key to the response, so that programs need not parse the message.
    pub(super) fn with_detail(mut self, key: &'static str, value: &str) -> Self {
        self.details.push((key, value.into()));
        self
    }

    pub(super) fn with_fields(
        mut self,
        fields: impl IntoIterator<Item = (&'static str, Value)>,
    ) -> Self {
        self.details.extend(fields);
        self
    }

    /// Refuses a request until the caller confirms it. `cause` is the first of the reasons.
    pub(in crate::node) fn confirmation_required(cause: &str, doubts: &Warnings) -> Self {
        let why = format!(
            "nothing was changed: {cause} (to proceed, repeat the request with confirm=true or --yes)"
        );
        Self::new(409, "confirmation_required", why).with_warnings(doubts)
    }

    pub(super) fn with_warnings(self, warnings: &Warnings) -> Self {
        if warnings.texts.is_empty() {
            return self;
        }
        let texts = ("warnings", json!(warnings.texts));
        self.with_fields([texts, ("warning_codes", json!(warnings.codes))])
    }

    /// Reports an object that does not exist, or that the caller must not see.
    pub(super) fn not_found(what: &str, name: &str) -> Self {
        Self::from_reason(Reason::NotFound, format!("there is no {what} {name}"))
    }

    pub(super) fn conflict(message: impl Into<String>) -> Self {
        Self::new(409, "conflict", message)
    }

    /// Refuses a change that the next restart would undo.
    pub(in crate::node) fn no_storage() -> Self {
        Self::conflict("nothing was changed, because this node cannot store changes; set state-dir")
    }

    pub(in crate::node) fn from_reason(reason: Reason, message: impl Into<String>) -> Self {
        Self::new(reason.codes().status, reason.codes().code, message)
    }

    /// Returns whether a change on an unreachable node could have avoided the error.
    pub(super) const fn may_be_stale(&self) -> bool {
        matches!(self.status, 404 | 412)
    }

    pub(super) fn transient(self) -> Self {
        Self { is_transient: true, ..self }
    }
}

/// Joins names for a message, and counts those that would make it too long.
pub(in crate::node) fn summarize(names: impl IntoIterator<Item: ToString>) -> String {
    let mut names = names.into_iter();
    let first: Vec<_> =
        names.by_ref().take(LISTED_NAMES_MAX).map(|name| name.to_string()).collect();
    match names.count() {
        0 => first.join(", "),
        rest => format!("{} and {rest} more", first.join(", ")),
    }
}

const LISTED_NAMES_MAX: usize = 10;

impl From<QueryError> for Error {
    fn from(refusal: QueryError) -> Self {
        let details = refusal.parameter.into_iter().map(|name| ("field", name.into())).collect();
        Self { details, ..Self::from_reason(refusal.reason, refusal.message) }
    }
}

impl From<Output> for Response {
    fn from(Output { status, fields, raw_reply: raw, .. }: Output) -> Self {
        if let Some(reply) = raw {
            return Self::Http(reply);
        }
        let etag = fields.get("etag").and_then(Value::as_str).map(|tag| format!("\"{tag}\""));
        let mut body = serde_json::to_vec_pretty(&fields).expect("all maps have string keys");
        body.push(b'\n');
        let mut reply = local_response::json(status, &body);
        if let Some(etag) = etag {
            reply.0.fields.push(b"etag", etag.as_bytes());
        }
        if status == 503 {
            reply.0.fields.push(b"retry-after", b"1");
        }
        Self::Http(Box::new(reply))
    }
}

impl From<Error> for Response {
    fn from(error: Error) -> Self {
        Output::from(error).into()
    }
}

impl From<Error> for Output {
    fn from(Error { status, code, message, details, .. }: Error) -> Self {
        let json = json!({ "error": message, "code": code, "request_id": "" });
        let mut output = Self { status, ..Self::new(&json) };
        output.fields.extend(details.into_iter().map(|(key, value)| (key.into(), value)));
        output
    }
}
