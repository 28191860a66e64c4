//! Parses YAML into a tree with positions, for configuration files and files of rules.

mod errors;
mod limits;

pub(crate) use errors::{find_invisible_chars, quoting_hint};
pub(crate) use limits::{VALUES_MAX, check_limits};

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::budget::Budget;
use serde_saphyr::{DuplicateKeyPolicy, Location, NonFiniteFloatPolicy, Options, Spanned};
use std::fmt;
use std::ops::Range;

/// A value in a file, with aliases and merge keys expanded.
pub(crate) struct Node {
    pub(crate) position: Position,
    pub(crate) value: Value,
}

pub(crate) enum Value {
    Null,
    Text(String),
    NumberOrBool(Box<Literal>),
    List(Vec<Node>),
    /// A mapping in file order. It keeps duplicate keys, so that the reader can report them along
    /// with all other errors.
    Map(Vec<Field>),
}

/// A key of a mapping, and its value.
pub(crate) struct Field {
    pub(crate) name: String,
    /// The position of the key.
    pub(crate) position: Position,
    pub(crate) node: Node,
}

/// A number or boolean. Its text is taken from the source, because `1.10` must not become `1.1`.
pub(crate) struct Literal {
    converted: serde_json::Value,
    source_range: Range<usize>,
    text: String,
}

/// A position in a file. Both numbers start at 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Position {
    pub(crate) line: u64,
    column: u64,
}

/// Parses a document that has passed [`check_limits`] with the same `values_max`. `hint` can
/// explain a syntax error from the text of its line.
pub(crate) fn parse(
    source: &str,
    values_max: usize,
    hint: fn(&str) -> Option<String>,
) -> Result<Node, (Position, String)> {
    let error =
        match serde_saphyr::from_str_with_options::<Node>(source, options(source, values_max)) {
            Ok(mut root) => {
                root.copy_literals(source);
                return Ok(root);
            }
            Err(error) => error,
        };
    let position = error.location().map_or(Position { line: 1, column: 1 }, Position::from);
    let line = source.lines().nth(usize::try_from(position.line - 1).unwrap_or(usize::MAX));
    Err((position, line.and_then(hint).unwrap_or_else(|| errors::describe(&error))))
}

/// Returns whether a document that [`parse`] accepts has a duplicate key by the rules of YAML, in
/// which `1` and `"1"` are different keys.
pub(crate) fn has_duplicate_key(source: &str, values_max: usize) -> bool {
    let mut options = options(source, values_max);
    options.duplicate_keys = DuplicateKeyPolicy::Error;
    serde_saphyr::from_str_with_options::<Node>(source, options).is_err()
}

/// Returns the parser's options. [`check_limits`] has checked the aliases, so the parser's limits
/// on their number are lifted.
fn options(source: &str, values: usize) -> Options {
    let mut budget = Budget::default();
    budget.max_events = 3 * values;
    budget.max_depth = limits::DEPTH_MAX;
    budget.max_nodes = values;
    budget.max_aliases = values;
    budget.max_anchors = values;
    budget.max_merge_keys = values;
    // The parser copies a value once for each anchor that encloses it.
    budget.max_recorded_anchor_events = VALUES_MAX.min(100_000 + source.len());
    budget.enforce_alias_anchor_ratio = false;
    let mut options = serde_saphyr::options! {
        with_snippet: false,
        // If the parser reports comments, it rejects more than 32 in a row in some places.
        emit_comments: false,
        budget: Some(budget),
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        // A name such as `12e4567` looks like a number that overflows.
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough
    };
    options.alias_limits.max_total_replayed_events = 3 * values;
    options
}

impl Node {
    /// Returns a string, number or boolean as it is written.
    pub(crate) fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text),
            Value::NumberOrBool(literal) => Some(&literal.text),
            Value::Null | Value::List(_) | Value::Map(_) => None,
        }
    }

    pub(crate) const fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    /// Returns whether the value is null, an empty list or an empty mapping.
    pub(crate) const fn is_empty(&self) -> bool {
        match &self.value {
            Value::Null => true,
            Value::List(items) => items.is_empty(),
            Value::Map(fields) => fields.is_empty(),
            Value::NumberOrBool(_) | Value::Text(_) => false,
        }
    }

    pub(crate) fn to_json(&self) -> serde_json::Value {
        match &self.value {
            Value::Null => serde_json::Value::Null,
            Value::Text(text) => text.as_str().into(),
            Value::NumberOrBool(literal) => literal.converted.clone(),
            Value::List(items) => items.iter().map(Self::to_json).collect(),
            Value::Map(fields) => {
                fields.iter().map(|field| (field.name.clone(), field.node.to_json())).collect()
            }
        }
    }

    /// Fills in the text of each number and boolean, which the deserializer does not pass on.
    fn copy_literals(&mut self, source: &str) {
        match &mut self.value {
            Value::Null | Value::Text(_) => {}
            Value::NumberOrBool(literal) => {
                let text = source.get(literal.source_range.clone()).unwrap_or_default();
                literal.text = text.trim().into();
            }
            Value::List(items) => items.iter_mut().for_each(|item| item.copy_literals(source)),
            Value::Map(fields) => {
                for field in fields {
                    field.node.copy_literals(source);
                }
            }
        }
    }
}

impl From<Location> for Position {
    fn from(location: Location) -> Self {
        Self { line: location.line().max(1), column: location.column().max(1) }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Spanned { mut value, referenced, defined } =
            Spanned::<Value>::deserialize(deserializer)?;
        if let Value::NumberOrBool(literal) = &mut value {
            let to_usize = |bytes: Option<u64>| usize::try_from(bytes.unwrap_or(0)).unwrap_or(0);
            let start = to_usize(defined.span().byte_offset());
            literal.source_range = start..start.saturating_add(to_usize(defined.span().byte_len()));
        }
        Ok(Self { position: referenced.into(), value })
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value, a list or a mapping")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(literal(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(literal(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(literal(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(literal(value.into()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(Value::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut pairs: A) -> Result<Value, A::Error> {
        let mut fields = Vec::new();
        while let Some((key, node)) = pairs.next_entry::<Spanned<String>, Node>()? {
            fields.push(Field { name: key.value, position: key.referenced.into(), node });
        }
        Ok(Value::Map(fields))
    }
}

fn literal(converted: serde_json::Value) -> Value {
    Value::NumberOrBool(Box::new(Literal { converted, source_range: 0..0, text: String::new() }))
}

/// Maximum number of errors that are collected for one file. An alias repeats its anchor's errors.
pub(crate) const ERRORS_MAX: usize = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_booleans_keep_their_spelling() {
        let source = "# \u{e4}\r\n[1.10, 0x1F, 007, 12e4567, On, &a 1_000, *a]";
        let root = parse(source, VALUES_MAX, quoting_hint).unwrap();
        let Value::List(items) = root.value else { panic!("not a list") };
        let texts: Vec<_> = items.iter().filter_map(Node::text).collect();
        assert_eq!(texts, ["1.10", "0x1F", "007", "12e4567", "On", "1_000", "1_000"]);
    }

    #[test]
    fn parser_limits_the_size_after_aliases_are_expanded() {
        let level = |n: u32| format!("a{n}: &a{n} [{}]\n", format!("*a{}, ", n - 1).repeat(9));
        let bomb = "a0: &a0 x\n".to_owned() + &(1..20).map(level).collect::<String>();
        let options = options(&bomb, 1000);
        let error = serde_saphyr::from_str_with_options::<Node>(&bomb, options).err().unwrap();
        assert!(errors::describe(&error).contains("too large"), "{error}");
    }
}
