//! Matches JWT claims against patterns, and derives endpoint patterns from claims.

use super::keys::Claims;
use pico_core::auth::EndpointPattern;
use pico_core::routing::EndpointId;
use serde_json::Value;
use std::fmt;

/// A reference to a claim, either by name or as a JSON Pointer (RFC 6901).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Claim(String);

impl Claim {
    pub(super) fn new(name: &str) -> Self {
        Self(name.to_owned())
    }

    /// Returns the name or pointer as written in the rule.
    pub(super) fn name(&self) -> &str {
        &self.0
    }

    fn lookup<'a>(&self, claims: &'a Claims) -> Option<&'a Value> {
        let Some(path) = self.0.strip_prefix('/') else { return claims.get(&self.0) };
        let mut names = path.split('/').map(|name| name.replace("~1", "/").replace("~0", "~"));
        let first = claims.get(&names.next()?)?;
        names.try_fold(first, |value, name| match value {
            Value::Array(items) => items.get(name.parse::<usize>().ok()?),
            Value::Object(map) => map.get(&name),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
        })
    }

    /// Returns whether the claim matches `pattern`, in which `*` matches any characters. An array
    /// matches if any element does.
    pub(super) fn matches(&self, pattern: &str, claims: &Claims) -> bool {
        self.values(claims).iter().any(|value| glob_matches(pattern, value))
    }

    /// Returns the text of the claim, or of each of its elements if it is an array.
    pub(super) fn values(&self, claims: &Claims) -> Vec<String> {
        match self.lookup(claims) {
            Some(Value::Array(items)) => items.iter().filter_map(scalar_to_string).collect(),
            value => value.and_then(scalar_to_string).into_iter().collect(),
        }
    }
}

/// An endpoint pattern with `{claim}` placeholders.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Template(Vec<TemplatePart>);

#[derive(Clone, PartialEq, Eq, Debug)]
enum TemplatePart {
    Text(String),
    Claim(Claim),
}

impl Template {
    pub(super) fn parse(template: &str) -> Result<Self, String> {
        let wrong = || {
            format!(
                "expected an endpoint ID with at most one * and optional {{claim}} placeholders, \
                 not {template:?}"
            )
        };
        let mut pieces = Vec::new();
        let mut plain = String::new();
        let mut rest = template;
        while let Some((text, after)) = rest.split_once('{') {
            let (claim, after) = after.split_once('}').ok_or_else(wrong)?;
            pieces.extend([
                TemplatePart::Text(text.to_owned()),
                TemplatePart::Claim(Claim::new(claim)),
            ]);
            plain.push_str(text);
            plain.push('x');
            rest = after;
        }
        pieces.push(TemplatePart::Text(rest.to_owned()));
        plain.push_str(rest);
        EndpointPattern::parse(&plain).map_err(|_| wrong())?;
        Ok(Self(pieces))
    }

    /// Iterates over the claims of the placeholders.
    pub(super) fn claims(&self) -> impl Iterator<Item = &Claim> {
        self.0.iter().filter_map(|part| match part {
            TemplatePart::Text(_) => None,
            TemplatePart::Claim(claim) => Some(claim),
        })
    }

    /// Returns whether the template matches every endpoint.
    pub(super) fn matches_all_endpoints(&self) -> bool {
        matches!(&self.0[..], [TemplatePart::Text(text)] if text == "*")
    }

    /// Returns whether different claim values are likely to produce patterns that overlap.
    ///
    /// That is the case if two variable parts, which are the wildcard and the claims that are not
    /// fixed, have no separator between them that is unusual in names.
    pub(super) fn expansions_may_overlap(&self, is_fixed: impl Fn(&Claim) -> bool) -> bool {
        let shape = self.0.iter().map(|piece| match piece {
            TemplatePart::Text(text) => text.as_str(),
            TemplatePart::Claim(claim) if is_fixed(claim) => "",
            TemplatePart::Claim(_) => "*",
        });
        shape.collect::<String>().split(['.', '~']).any(|part| part.matches('*').count() > 1)
    }

    /// Returns whether the template puts a claim below any name, as `{owner}.*` does.
    pub(super) fn has_wildcard_parent(&self) -> bool {
        matches!(&self.0[..], [_, .., TemplatePart::Text(last)] if last.ends_with(".*"))
    }

    /// Substitutes claim values for the placeholders. Returns `None` unless each value is a valid
    /// endpoint ID, which prevents a claim from injecting a `*`.
    pub(super) fn expand(&self, claims: &Claims) -> Option<EndpointPattern> {
        let mut filled = String::new();
        for piece in &self.0 {
            match piece {
                TemplatePart::Text(text) => filled.push_str(text),
                TemplatePart::Claim(claim) => {
                    let text = scalar_to_string(claim.lookup(claims)?)?;
                    EndpointId::parse(text.as_bytes()).ok()?;
                    filled.push_str(&text);
                }
            }
        }
        EndpointPattern::parse(&filled).ok()
    }
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|piece| match piece {
            TemplatePart::Text(text) => f.write_str(text),
            TemplatePart::Claim(claim) => write!(f, "{{{}}}", claim.name()),
        })
    }
}

/// Converts a scalar claim value to a string.
fn scalar_to_string(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Returns whether `text` matches a glob pattern in which each `*` matches any characters.
fn glob_matches(pattern: &str, text: &str) -> bool {
    let Some((front, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(text) = text.strip_prefix(front) else { return false };
    let Some((middle, back)) = rest.rsplit_once('*') else { return text.ends_with(rest) };
    let Some(mut text) = text.strip_suffix(back) else { return false };
    middle.split('*').all(|piece| {
        // Match each literal between two `*` at its leftmost position, which leaves the most text
        // for the literals after it.
        let found = text.split_once(piece).map(|(_, after)| after);
        found.is_some_and(|after| {
            text = after;
            true
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn claims() -> Claims {
        let claims = json!({
            "sub": "system:serviceaccount:shop:web",
            "kubernetes.io": { "namespace": "shop", "serviceaccount": { "name": "web" } },
            "groups": ["dev", "ops"],
            "a/b": "slash",
            "star": "*",
            "number": 7,
        });
        claims.as_object().unwrap().clone()
    }

    #[test]
    fn claims_are_matched_by_name_or_json_pointer() {
        let is = |name: &str, pattern: &str| Claim::new(name).matches(pattern, &claims());
        for (name, pattern) in [
            ("sub", "system:serviceaccount:*"),
            ("sub", "*:web"),
            ("sub", "system:*:shop:*"),
            ("/kubernetes.io/namespace", "shop"),
            ("/kubernetes.io/serviceaccount/name", "w*b"),
            ("groups", "ops"),
            ("/groups/0", "dev"),
            ("/a~1b", "slash"),
            ("number", "7"),
        ] {
            assert!(is(name, pattern), "{name} {pattern}");
        }
        for (name, pattern) in [
            ("sub", "system"),
            ("sub", "*:shop"),
            ("sub", "*:x:*"),
            ("none", "*"),
            ("groups", "admin"),
            ("/kubernetes.io", "*"),
            ("/groups/9", "*"),
        ] {
            assert!(!is(name, pattern), "{name} {pattern}");
        }
    }

    #[test]
    fn endpoint_templates_expand_only_claims_that_are_valid_names() {
        let fill = |template: &str| {
            let filled = Template::parse(template).unwrap().expand(&claims())?;
            Some(filled.as_str().to_owned())
        };
        let both = "{/kubernetes.io/serviceaccount/name}.{/kubernetes.io/namespace}";
        assert_eq!(fill(both).as_deref(), Some("web.shop"));
        assert_eq!(fill("team-{number}-*").as_deref(), Some("team-7-*"));
        for nothing in ["{star}", "{sub}", "{none}", "{groups}"] {
            assert_eq!(fill(nothing), None, "{nothing}");
        }
        for wrong in ["", "a b", "{a", "**", "*{a}*"] {
            assert!(Template::parse(wrong).is_err(), "{wrong}");
        }
    }
}
