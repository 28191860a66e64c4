//! Rules that set or remove the headers of a service's requests and responses (`spec/agent.md`).

use crate::basics::prelude::*;
use crate::protocols::head::{Fields, valid_name, valid_value};
use crate::protocols::http1::rules::{is, is_hop_by_hop, is_pico_header, normalizes_to};
use http::Method;

/// The header rules of a listener or route.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct HeaderRules {
    /// The rules for requests to the service.
    pub request: Vec<HeaderRule>,
    /// The rules for the service's final responses.
    pub response: Vec<HeaderRule>,
}

/// Replaces all headers of one name. The value is a secret, so `Debug` and errors omit it.
#[derive(Clone, PartialEq, Eq)]
pub struct HeaderRule {
    name: String,
    /// The name in the form that [`normalizes_to`] expects.
    normalized_name: String,
    /// The new value, which is empty if the rule only removes headers.
    value: String,
}

impl HeaderRules {
    /// Returns these rules, and those of `parent` that are for other names.
    #[must_use]
    pub fn merged_with_parent(&self, parent: &Self) -> Self {
        let merge = |own: &[HeaderRule], parent: &[HeaderRule]| {
            let is_kept =
                |rule: &&HeaderRule| !own.iter().any(|own_rule| own_rule.matches_name(&rule.name));
            parent.iter().filter(is_kept).chain(own).cloned().collect()
        };
        Self {
            request: merge(&self.request, &parent.request),
            response: merge(&self.response, &parent.response),
        }
    }

    /// Returns `true` if there are no rules.
    pub const fn is_empty(&self) -> bool {
        self.request.is_empty() && self.response.is_empty()
    }

    /// Returns `true` if a rule sends the service a value for the header `name`.
    pub fn sets_request_header(&self, name: &str) -> bool {
        self.request.iter().any(|rule| rule.matches_name(name) && !rule.value.is_empty())
    }

    /// Describes the rules that seem to use the syntax of another program, which Pico takes literally.
    pub fn foreign_syntax_warnings(&self) -> impl Iterator<Item = String> {
        let request = self.request.iter().map(|rule| (rule, rule.value.replace(CLIENT_IP, "")));
        let response = self.response.iter().map(|rule| (rule, rule.value.clone()));
        request.chain(response).filter_map(|(HeaderRule { name, .. }, value)| {
            let why = if name.starts_with(['+', '-']) {
                "the sign becomes part of the name; write 'NAME: VALUE' to set a header, and \
                 'NAME:' to remove one"
            } else if has_placeholder(&value) {
                "the value seems to have a placeholder, which is sent as literal text; Pico \
                 replaces only {client_ip}, in request headers"
            } else {
                return None;
            };
            Some(format!("header rule {name}: {why}"))
        })
    }

    /// Applies the rules to a request of `client`. A rule that needs an unknown address only removes.
    pub(super) fn apply_to_request(
        &self,
        method: &Method,
        client: Option<IpAddr>,
        fields: &mut Fields,
    ) {
        self.strip_conflicting_headers(fields);
        self.append_request_headers(method, client, fields);
    }

    /// Replaces the placeholders in a replay with the rules' values. The other headers are as the
    /// user wants them, so no rule changes them.
    pub(super) fn apply_to_replay(
        &self,
        method: &Method,
        client: Option<IpAddr>,
        fields: &mut Fields,
    ) {
        let is_placeholder = |rule: &HeaderRule, name: &[u8], value: &[u8]| {
            value == MASKED_VALUE.as_bytes() && name.eq_ignore_ascii_case(rule.name.as_bytes())
        };
        let mut rules = self.clone();
        rules
            .request
            .retain(|rule| fields.iter().any(|(name, value)| is_placeholder(rule, name, value)));
        fields.retain(|name, value| {
            !rules.request.iter().any(|rule| is_placeholder(rule, name, value))
        });
        rules.append_request_headers(method, client, fields);
    }

    fn append_request_headers(&self, method: &Method, client: Option<IpAddr>, fields: &mut Fields) {
        // The response to TRACE repeats the request's headers (RFC 9110, section 9.3.8).
        if *method == Method::TRACE {
            return;
        }
        for HeaderRule { name, value, .. } in
            self.request.iter().filter(|rule| !rule.value.is_empty())
        {
            if !value.contains(CLIENT_IP) {
                fields.push(name.as_bytes(), value.as_bytes());
            } else if let Some(client) = client {
                let value = value.replace(CLIENT_IP, &client.to_canonical().to_string());
                fields.push(name.as_bytes(), value.as_bytes());
            }
        }
    }

    /// Like [`Self::apply_to_request`], but hides each value.
    pub(super) fn apply_masked(&self, fields: &mut Fields) {
        self.strip_conflicting_headers(fields);
        append_rule_headers(&self.request, fields, Some(MASKED_VALUE));
    }

    /// Removes the client's headers or trailers that a service could mistake for those of a rule.
    /// CGI and WSGI servers merge `X_Api_Key` with `X-Api-Key`.
    pub(super) fn strip_conflicting_headers(&self, fields: &mut Fields) {
        fields.retain(|name, _| {
            !self.request.iter().any(|rule| normalizes_to(name, rule.normalized_name.as_bytes()))
        });
    }

    pub(super) fn apply_to_response(&self, fields: &mut Fields) {
        fields.retain(|name, _| !self.response.iter().any(|rule| is(name, rule.name.as_bytes())));
        append_rule_headers(&self.response, fields, None);
    }
}

impl HeaderRule {
    /// Parses `NAME: VALUE`, or `NAME:` for a rule that removes the header.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (name, value) = text.split_once(':').unwrap_or_default();
        let name = name.trim_matches(' ');
        let value = value.trim_matches([' ', '\t']);
        if !valid_name(name.as_bytes()) {
            return Err("expected a header as 'NAME: VALUE', or 'NAME:' to remove it".into());
        }
        let normalized =
            name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        if normalized == "host" {
            return Err(format!("{name}: use host-header (--service.host-header) instead"));
        }
        if is_reserved_header(&normalized) {
            return Err(format!("{name}: Pico manages this header, so a rule cannot change it"));
        }
        if !valid_value(value.as_bytes()) || value.contains(char::is_control) {
            return Err(format!("{name}: expected a value without control characters"));
        }
        if text.len() > RULE_MAX_BYTES {
            return Err(format!("expected a header of at most {RULE_MAX_BYTES} bytes"));
        }
        Ok(Self { name: name.into(), normalized_name: normalized, value: value.into() })
    }

    fn matches_name(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }
}

impl fmt::Debug for HeaderRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeaderRule").field("name", &self.name).finish_non_exhaustive()
    }
}

fn append_rule_headers(rules: &[HeaderRule], fields: &mut Fields, placeholder: Option<&str>) {
    for rule in rules.iter().filter(|rule| !rule.value.is_empty()) {
        fields.push(rule.name.as_bytes(), placeholder.unwrap_or(&rule.value).as_bytes());
    }
}

/// Returns whether a value has a placeholder of Caddy (`{remote_host}`), nginx (`$remote_addr`),
/// ngrok (`${conn.client_ip}`) or another proxy (`%{REMOTE_ADDR}s`, `%[src]`).
fn has_placeholder(value: &str) -> bool {
    let is_name_character = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    value.char_indices().any(|(at, sign)| {
        let (before, rest) = value.split_at(at);
        let rest = rest.strip_prefix(sign).unwrap_or_default();
        let after_name = rest.trim_start_matches(is_name_character);
        let name = rest.strip_suffix(after_name).unwrap_or_default();
        match sign {
            '{' => name.len() > 2 && after_name.starts_with('}'),
            '[' => before.ends_with('%') && !name.is_empty(),
            // A password or a hash can have a dollar sign too, but rarely at the start of a word.
            '$' => {
                !before.ends_with(is_name_character)
                    && name.len() > 2
                    && !name.contains(|c: char| c.is_ascii_digit() || c.is_ascii_uppercase())
            }
            _ => false,
        }
    })
}

/// Returns `true` if a header controls framing, a connection, a WebSocket handshake or Pico itself.
fn is_reserved_header(name: &str) -> bool {
    matches!(name, "content-length" | "upgrade" | "trailer")
        || name.starts_with("sec-websocket-")
        || is_hop_by_hop(name.as_bytes())
        || is_pico_header(name.as_bytes())
}

/// The placeholder for the client's IP address in a request rule.
const CLIENT_IP: &str = "{client_ip}";
/// What the inspector captures instead of a rule's value.
pub const MASKED_VALUE: &str = "[masked-by-header-rule]";
/// The maximum length of a rule, which is the default limit of nginx and Apache for one header.
const RULE_MAX_BYTES: usize = 8 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_of_other_programs_are_recognized() {
        for value in [
            "{remote_host}",
            "for={http.request.remote.host}",
            "$remote_addr",
            "https://$host$request_uri",
            "${conn.client_ip}",
            "%{REMOTE_ADDR}s",
            "%[src]",
        ] {
            assert!(has_placeholder(value), "{value}");
        }
        for value in
            [r#"{"max_age":60}"#, "$2y$10$abcdef", "pa$$w0rd", "5 $", "[::1]", "{}", "é{é}"]
        {
            assert!(!has_placeholder(value), "{value}");
        }
    }
}
