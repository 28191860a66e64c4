//! Parses a YAML configuration file into dotted keys with their line and column.

pub(super) mod aliases;
pub(super) mod errors;

use super::{file_name, text};
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::budget::Budget;
use serde_saphyr::{DuplicateKeyPolicy, Location, Options, Spanned};
use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

/// The parsed contents of a configuration file.
#[derive(Default)]
pub(crate) struct Document {
    /// The keys and values, in file order.
    pub(crate) entries: Vec<Entry>,
    /// The position of the `listeners` key, if present.
    pub(crate) listeners_position: Option<Position>,
    /// The start position and the entries of each item in `listeners`.
    pub(crate) listeners: Vec<(Position, Vec<Entry>)>,
    /// The errors found in the file, with their positions.
    pub(crate) errors: Vec<LocatedError>,
    /// The position, key and warning of each value of which a part is an empty variable.
    pub(crate) empty_variable_warnings: Vec<(Position, String, String)>,
    /// The keys that are present without any value.
    pub(crate) blank_keys: Vec<BlankKey>,
    /// Messages about invisible characters in the file, each with its location.
    pub(crate) invisible_char_warnings: Vec<String>,
}

/// A key whose value is null, an empty list or an empty mapping.
pub(crate) struct BlankKey {
    /// The dotted name of the key.
    pub(crate) name: String,
    pub(crate) position: Position,
    /// Whether the key belongs to an item of `listeners`.
    pub(crate) in_listener: bool,
}

/// One key and value from a configuration file. A list produces one entry per item.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    /// The dotted name of the key.
    pub(crate) name: String,
    /// The value as written, with environment variables expanded.
    pub(crate) text: String,
    /// The position of the key.
    pub(crate) key_position: Position,
    /// The position of the value.
    pub(crate) value_position: Position,
    /// Whether the value is an item of a list.
    pub(crate) is_list_item: bool,
    /// Whether the value consists only of environment variables that expanded to nothing.
    pub(crate) expands_to_empty: bool,
}

/// A position in a file: line and column, both starting at 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Position(u64, u64);

impl From<Location> for Position {
    fn from(location: Location) -> Self {
        Self(location.line().max(1), location.column().max(1))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.0, self.1)
    }
}

/// Reads and parses the configuration file at `path`.
pub(crate) fn read(path: &Path) -> Result<Document, String> {
    file_name::check(path).map_err(|why| format!("configuration file: {why}"))?;
    let shown = path.display();
    let source = text::read_cached(path).map_err(|why| format!("cannot read {shown}: {why}"))?;
    let invisible = errors::find_invisible_chars(&source);
    let mut invisible: Vec<_> =
        invisible.map(|(line, column, why)| format!("{shown}:{line}:{column}: {why}")).collect();
    match parse(&source, &|name| Some(text::trim_value(&std::env::var(name).ok()?).into())) {
        Ok(document) => Ok(Document { invisible_char_warnings: invisible, ..document }),
        Err((at, why)) => {
            invisible.push(format!("{shown}:{at}: {why}"));
            Err(invisible.join("\n"))
        }
    }
}

type LocatedError = (Position, String);

fn parse(source: &str, env: &dyn Fn(&str) -> Option<String>) -> Result<Document, LocatedError> {
    if let Some(line) = aliases::find_excessive_alias(source, VALUES_MAX) {
        return Err((Position(line, 1), errors::ALIAS_EXPANSION_MESSAGE.into()));
    }
    // Let duplicate keys through the parser, so that they are reported along with all other errors.
    let options = parser_options(source, DuplicateKeyPolicy::PassThrough, VALUES_MAX);
    let root: Spanned<Node> =
        serde_saphyr::from_str_with_options(source, options).map_err(|error| {
            let at = error.location().map_or(Position(1, 1), Position::from);
            let line = source.lines().nth(usize::try_from(at.0 - 1).unwrap_or(usize::MAX));
            (
                at,
                errors::quoting_hint(line.unwrap_or_default())
                    .unwrap_or_else(|| errors::describe(&error)),
            )
        })?;
    let mut reader = Reader { source, env, document: Document::default(), is_in_listener: false };
    match &root.value {
        Node::Null => {}
        Node::Map(pairs) => {
            let mut entries = Vec::new();
            reader.read_map("", pairs, &mut entries);
            reader.document.entries = entries;
        }
        Node::List(_) => return Err((root.referenced.into(), NOT_A_MAPPING.into())),
        Node::Text(_) | Node::NumberOrBool => {
            return Err((root.referenced.into(), "expected keys and values".into()));
        }
    }
    Ok(reader.document)
}

/// Returns the YAML parser options, with the given policy for duplicate keys.
///
/// `values` limits the size of the document after its aliases are expanded. The caller checks the
/// aliases with [`aliases::find_excessive_alias`], so the parser's limits on their number are
/// lifted.
pub(crate) fn parser_options(
    source: &str,
    duplicate_keys: DuplicateKeyPolicy,
    values: usize,
) -> Options {
    let mut budget = Budget::default();
    budget.max_events = 3 * values;
    budget.max_nodes = values;
    budget.max_aliases = values;
    budget.max_anchors = values;
    budget.max_merge_keys = values;
    // The parser copies a value once for each anchor that encloses it.
    budget.max_recorded_anchor_events = VALUES_MAX.min(100_000 + source.len());
    budget.enforce_alias_anchor_ratio = false;
    // When the parser reports comments, it rejects more than 32 consecutive ones in some places.
    let mut options = serde_saphyr::options! {
        with_snippet: false, emit_comments: false, budget: Some(budget), duplicate_keys: duplicate_keys
    };
    options.alias_limits.max_total_replayed_events = 3 * values;
    options
}

/// Maximum number of YAML values in a configuration file, which is enough for 200,000 listeners.
pub(crate) const VALUES_MAX: usize = 1_000_000;
/// Maximum number of errors that are collected for one file. An alias repeats its anchor's errors.
pub(crate) const ERRORS_MAX: usize = 1000;
/// Maximum length of a dotted key in bytes, which is about twice that of the longest known key.
const NAME_MAX: usize = 80;

struct Reader<'a> {
    source: &'a str,
    env: &'a dyn Fn(&str) -> Option<String>,
    document: Document,
    /// Whether the reader is inside an item of `listeners`.
    is_in_listener: bool,
}

impl Reader<'_> {
    fn read_map(
        &mut self,
        prefix: &str,
        pairs: &[(Spanned<String>, Spanned<Node>)],
        entries: &mut Vec<Entry>,
    ) {
        let mut before = BTreeSet::new();
        for (key, node) in pairs {
            let name = match prefix {
                "" => key.value.clone(),
                _ => format!("{prefix}.{}", key.value),
            };
            // Every value below a key gets a copy of its name.
            if name.len() > NAME_MAX {
                self.document.errors.push((key.referenced.into(), "this key is too long".into()));
                continue;
            }
            if !before.insert(key.value.as_str()) {
                let fix = if matches!(node.value, Node::Map(_)) {
                    "move the keys of this section into the first one"
                } else if name == LISTENERS_KEY {
                    "move these listeners into the first list"
                } else {
                    "remove one of the two"
                };
                let why = format!("duplicate key {name}; {fix}");
                self.document.errors.push((key.referenced.into(), why));
                continue;
            }
            if name == LISTENERS_KEY && !self.is_in_listener {
                self.read_listeners(key, node);
                continue;
            }
            if is_headers_key(&name) && !node.value.is_empty() {
                self.read_headers(&name, key, node, entries);
                continue;
            }
            if is_access_restriction(&name) && node.value.is_empty() {
                self.document
                    .errors
                    .push((key.referenced.into(), format!("{name}: {EMPTY_RESTRICTION}")));
                continue;
            }
            if node.value.is_empty() {
                let position = key.referenced.into();
                self.document.blank_keys.push(BlankKey {
                    name,
                    position,
                    in_listener: self.is_in_listener,
                });
                continue;
            }
            match &node.value {
                Node::Map(_) if FIXED_PORT_KEYS.contains(&&*name) => {
                    let why = format!("{name}: expected a list, with a dash before each port");
                    self.document.errors.push((node.referenced.into(), why));
                }
                Node::Map(_) if name == ROUTES_KEY && self.is_in_listener => {
                    let why =
                        format!("{name}: expected a list, such as [{{path: /api, addr: 8000}}]");
                    self.document.errors.push((node.referenced.into(), why));
                }
                Node::Map(pairs) => self.read_map(&name, pairs, entries),
                Node::List(items) if name == ROUTES_KEY && self.is_in_listener => {
                    self.read_routes(key, items, entries);
                }
                Node::List(items) => {
                    for item in items {
                        self.read_entry(&name, key, item, true, entries);
                    }
                }
                Node::Null | Node::Text(_) | Node::NumberOrBool => {
                    self.read_entry(&name, key, node, false, entries);
                }
            }
        }
    }

    /// Reads the routes of a listener. The keys of a mapping get names such as `routes[0].path`.
    fn read_routes(
        &mut self,
        key: &Spanned<String>,
        items: &[Spanned<Node>],
        entries: &mut Vec<Entry>,
    ) {
        for (number, item) in items.iter().enumerate() {
            if let Node::Map(pairs) = &item.value {
                self.read_map(&format!("{ROUTES_KEY}[{number}]"), pairs, entries);
            } else {
                self.read_entry(ROUTES_KEY, key, item, true, entries);
            }
        }
    }

    /// Reads header rules, from a mapping or a list. Each becomes an entry with the text
    /// `NAME: VALUE`, which is the form that a flag takes. Errors repeat no text, which is secret.
    fn read_headers(
        &mut self,
        name: &str,
        key: &Spanned<String>,
        node: &Spanned<Node>,
        entries: &mut Vec<Entry>,
    ) {
        let rules = match &node.value {
            Node::List(items) => {
                return items.iter().for_each(|item| self.read_headers(name, key, item, entries));
            }
            Node::Map(pairs) => {
                pairs.iter().map(|(name, node)| (format!("{}: ", name.value), node)).collect()
            }
            Node::Null | Node::Text(_) | Node::NumberOrBool => vec![(String::new(), node)],
        };
        for (start, node) in rules {
            let key = key.referenced.into();
            let position = node.referenced.into();
            let value = match node.value {
                Node::Null => Err("expected a value, or \"\" to remove the header".into()),
                Node::Map(_) | Node::List(_) | Node::Text(_) | Node::NumberOrBool => {
                    self.scalar_text(node, true)
                }
            };
            match value.map(|value| start + &value) {
                Ok(text) => {
                    let name = name.to_owned();
                    entries.push(Entry {
                        name,
                        text,
                        key_position: key,
                        value_position: position,
                        is_list_item: true,
                        expands_to_empty: false,
                    });
                }
                Err(why) => self.document.errors.push((position, format!("{name}: {why}"))),
            }
        }
    }

    fn read_entry(
        &mut self,
        name: &str,
        key: &Spanned<String>,
        node: &Spanned<Node>,
        is_list_item: bool,
        entries: &mut Vec<Entry>,
    ) {
        let key = key.referenced.into();
        let position = node.referenced.into();
        let expanded = |needed| match &node.value {
            Node::Map(pairs) if FIXED_PORT_KEYS.contains(&name) => {
                self.flatten_mapping(pairs, needed)
            }
            Node::Map(_) | Node::List(_) | Node::Null | Node::Text(_) | Node::NumberOrBool => {
                self.scalar_text(node, needed)
            }
        };
        let mut text = expanded(true);
        if let Err(why) = &text
            && !is_security_setting(name)
            // An incomplete path or folder would publish more than was intended.
            && !name.starts_with(ROUTES_KEY)
        {
            match expanded(false) {
                // `./${SITE}` must not serve the parent of the intended folder.
                Ok(path) if name == "addr" && path.ends_with('/') && !path.contains("://") => {}
                Ok(rest) if !rest.is_empty() || name.ends_with("-url") => {
                    self.document.empty_variable_warnings.push((
                        position,
                        name.into(),
                        why.clone(),
                    ));
                    text = Ok(rest);
                }
                other => text = other,
            }
        }
        match text {
            Ok(text) if text.is_empty() && is_access_restriction(name) => {
                self.document.errors.push((position, format!("{name}: {EMPTY_RESTRICTION}")));
            }
            Ok(text) => {
                let unset =
                    text.is_empty() && matches!(&node.value, Node::Text(raw) if !raw.is_empty());
                entries.push(Entry {
                    name: name.to_owned(),
                    text,
                    key_position: key,
                    value_position: position,
                    is_list_item,
                    expands_to_empty: unset,
                });
            }
            Err(why) => self.document.errors.push((position, format!("{name}: {why}"))),
        }
    }

    /// Writes a mapping as `key=value,key=value`, which is the form that a flag takes.
    fn flatten_mapping(
        &self,
        pairs: &[(Spanned<String>, Spanned<Node>)],
        needed: bool,
    ) -> Result<String, String> {
        let mut all = Vec::new();
        for (Spanned { value: key, .. }, node) in pairs {
            let text = self.scalar_text(node, needed).map_err(|why| format!("{key}: {why}"))?;
            if text.contains([',', ';']) {
                return Err(format!("{key}: expected one value, not {text:?}"));
            }
            all.push(format!("{key}={text}"));
        }
        // An empty text would clear the list.
        if all.is_empty() { Err("expected keys and values".into()) } else { Ok(all.join(",")) }
    }

    fn read_listeners(&mut self, key: &Spanned<String>, node: &Spanned<Node>) {
        self.document.listeners_position = Some(key.referenced.into());
        let items = match &node.value {
            Node::List(items) if !items.is_empty() => items,
            Node::List(_) | Node::Null => {
                let why = format!("{LISTENERS_KEY}: expected at least one listener");
                return self.document.errors.push((key.referenced.into(), why));
            }
            Node::Text(_) | Node::NumberOrBool | Node::Map(_) => {
                let why = format!(
                    "{LISTENERS_KEY}: expected a list of listeners, each starting with a dash, \
                     such as: - endpoint: my-endpoint"
                );
                return self.document.errors.push((node.referenced.into(), why));
            }
        };
        self.is_in_listener = true;
        for item in items {
            let at = item.referenced.into();
            let Node::Map(pairs) = &item.value else {
                self.document
                    .errors
                    .push((at, "expected a listener with the keys endpoint and addr".into()));
                continue;
            };
            let mut entries = Vec::new();
            self.read_map("", pairs, &mut entries);
            self.document.listeners.push((at, entries));
        }
        self.is_in_listener = false;
    }

    /// Returns the text of a YAML scalar as written, with environment variables expanded. If
    /// `needed` is set, a variable that is empty and has no default is an error.
    fn scalar_text(&self, node: &Spanned<Node>, needed: bool) -> Result<String, String> {
        let text = match &node.value {
            Node::Text(text) => text::trim_value(text),
            Node::NumberOrBool => self.source_text(node),
            Node::Map(_) | Node::List(_) | Node::Null => return Err("expected a value".into()),
        };
        expand_variables(text, self.env, needed)
    }

    fn source_text(&self, node: &Spanned<Node>) -> &str {
        let span = node.defined.span();
        let at = |number: Option<u64>| number.and_then(|n| usize::try_from(n).ok());
        let start = at(span.byte_offset()).unwrap_or(0);
        let end = start.saturating_add(at(span.byte_len()).unwrap_or(0));
        self.source.get(start..end).unwrap_or_default().trim()
    }
}

/// Expands `${VAR}` and `${VAR:default}`, and the shell forms `${VAR:-default}`, `${VAR:=default}`
/// and `${VAR:?message}`.
fn expand_variables(
    text: &str,
    env: &dyn Fn(&str) -> Option<String>,
    needed: bool,
) -> Result<String, String> {
    let mut done = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        let (inner, after) = after.split_once('}').ok_or("expected } after ${")?;
        let (name, default) = match inner.split_once(':') {
            Some((name, rest)) if rest.starts_with('?') => {
                let missing = || format!("the environment variable {name} is empty or not set");
                env(name).filter(|value| !value.is_empty()).ok_or_else(missing)?;
                (name, None)
            }
            Some((name, rest)) => (name, Some(rest.strip_prefix(['-', '=']).unwrap_or(rest))),
            None => (inner, None),
        };
        done.push_str(before);
        // If there is a default, an empty variable counts as unset.
        let value = env(name).filter(|value| default.is_none() || !value.is_empty());
        match value.or_else(|| default.map(str::to_owned)) {
            Some(value) if needed && value.is_empty() && default.is_none() => {
                return Err(format!(
                    "the environment variable {name} is empty; set it, or write ${{{name}:}} to \
                     allow an empty value"
                ));
            }
            Some(value) => done.push_str(&value),
            None => {
                return Err(format!(
                    "the environment variable {name} is not set; set it, or write \
                     ${{{name}:default}}"
                ));
            }
        }
        rest = after;
    }
    done.push_str(rest);
    Ok(done)
}

/// Returns whether a key restricts access. Such a key must not be empty, because that would allow
/// everything.
pub(crate) fn is_access_restriction(name: &str) -> bool {
    name.trim_start_matches("service.").split('.').next() == Some("access")
}

/// Returns whether a key holds header rules, whose values are secret.
pub(crate) fn is_headers_key(name: &str) -> bool {
    matches!(name.rsplit('.').next(), Some("request-headers" | "response-headers"))
}

/// Returns whether a key is a security setting that an accidentally empty variable must not
/// disable.
fn is_security_setting(name: &str) -> bool {
    name.split('.').any(|part| matches!(part, "auth" | "tls" | "endpoints-file"))
}

/// The error for a configuration file that is a list, and so is probably a rules file.
const NOT_A_MAPPING: &str = "expected keys and values, not a list. If this is a rules file, \
     check the configuration file that refers to it: pico config check pico.yaml";
const EMPTY_RESTRICTION: &str =
    "expected at least one value; remove the key if you want no such restriction";

/// The key whose value is the list of an agent's listeners.
pub(crate) const LISTENERS_KEY: &str = "listeners";
/// The key whose value is the list of a listener's path routes.
pub(crate) const ROUTES_KEY: &str = "routes";
/// The keys whose values are lists of a node's fixed ports, each of which is a mapping.
const FIXED_PORT_KEYS: [&str; 2] = ["proxy.tcp", "proxy.udp"];

/// A YAML value.
enum Node {
    Null,
    /// A number or boolean. The source text is used, not the value that YAML would convert it to.
    NumberOrBool,
    Text(String),
    List(Vec<Spanned<Node>>),
    Map(Vec<(Spanned<String>, Spanned<Node>)>),
}

impl Node {
    /// Returns whether the value is null, an empty list or an empty mapping.
    const fn is_empty(&self) -> bool {
        match self {
            Self::Null => true,
            Self::List(items) => items.is_empty(),
            Self::Map(pairs) => pairs.is_empty(),
            Self::NumberOrBool | Self::Text(_) => false,
        }
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value, a list or a mapping")
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_none<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        Node::deserialize(deserializer)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Node, E> {
        Ok(Node::NumberOrBool)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Node, E> {
        Ok(Node::NumberOrBool)
    }

    fn visit_i128<E>(self, _: i128) -> Result<Node, E> {
        Ok(Node::NumberOrBool)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Node, E> {
        Ok(Node::NumberOrBool)
    }

    fn visit_u128<E>(self, _: u128) -> Result<Node, E> {
        Ok(Node::NumberOrBool)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Node, E> {
        Ok(Node::NumberOrBool)
    }

    fn visit_str<E>(self, text: &str) -> Result<Node, E> {
        Ok(Node::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(Node::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut pairs: A) -> Result<Node, A::Error> {
        let mut map = Vec::new();
        while let Some(pair) = pairs.next_entry()? {
            map.push(pair);
        }
        Ok(Node::Map(map))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn env(name: &str) -> Option<String> {
        let value = [("PORT", "9000"), ("EMPTY", "")].into_iter().find(|(known, _)| *known == name);
        value.map(|(_, value)| value.to_owned())
    }

    fn entries(source: &str) -> Vec<(String, String, String)> {
        let document = parse(source, &env).unwrap();
        assert_eq!(document.errors, []);
        document
            .entries
            .into_iter()
            .map(|e| (e.name, e.text, e.value_position.to_string()))
            .collect()
    }

    #[test]
    fn nested_keys_flatten_to_dotted_names_with_source_positions() {
        let source = "proxy:\n  bind-addr: \":8001\"\n  timeout: {head: 5s}\nworkers: 2\n\
                      cluster.name: 1.10\nlog:\n";
        let expected = [
            ("proxy.bind-addr", ":8001", "2:14"),
            ("proxy.timeout.head", "5s", "3:19"),
            ("workers", "2", "4:10"),
            ("cluster.name", "1.10", "5:15"),
        ];
        let expected: Vec<_> =
            expected.map(|(n, t, l)| (n.to_owned(), t.to_owned(), l.to_owned())).into();
        assert_eq!(entries(source), expected);
    }

    #[test]
    fn environment_variables_are_expanded() {
        let text = |source| entries(source)[0].1.clone();
        assert_eq!(text("a: 127.0.0.1:${PORT}"), "127.0.0.1:9000");
        assert_eq!(text("a: ${HOST:localhost}:${PORT:1}"), "localhost:9000");
        assert_eq!(text("a: ${HOST:-localhost}:${PORT:-1}"), "localhost:9000");
        assert_eq!(text("a: ${HOST:=localhost}:${PORT:?which}"), "localhost:9000");
        assert!(expand_variables("${HOST:?which}", &|_| Some(String::new()), false).is_err());
        assert_eq!(text("a: \"${NONE:}\""), "");
        assert_eq!(text("a: ${EMPTY}"), "");
        assert_eq!(text("a.tls.cert: ${EMPTY:}"), "");
        let forgotten = parse("a.auth.keys-file: ${EMPTY}", &env).unwrap().errors;
        assert!(forgotten[0].1.contains("EMPTY is empty; set it, or write ${EMPTY:} to allow"));
    }

    #[test]
    fn every_error_is_reported_with_line_and_column() {
        let source = "b: 1\na: ${NONE}\nlisteners: [3]\nc: [{x: 1}]\nd: {e: 1, e: 2}\nb: 2\naccess: \
             {paths: []}\nd: {f: 3}\n";
        let document = parse(source, &env).unwrap();
        let message = document.errors.iter().map(|(at, why)| format!("{at}: {why}"));
        let expected = [
            "2:4: a: the environment variable NONE is not set; set it, or write ${NONE:default}",
            "3:13: expected a listener with the keys endpoint and addr",
            "4:5: c: expected a value",
            "5:11: duplicate key d.e; remove one of the two",
            "6:1: duplicate key b; remove one of the two",
            "7:10: access.paths: expected at least one value; remove the key if you want no such restriction",
            "8:1: duplicate key d; move the keys of this section into the first one",
        ];
        assert_eq!(message.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn aliases_and_comments_are_limited_only_by_the_size_of_the_document() {
        let many = format!("a: &a x\nb:\n{}{}", "# c\n".repeat(100), "- *a\n".repeat(2000));
        assert_eq!(entries(&many).len(), 2001);
        let level = |n: u32| format!("a{n}: &a{n} [{}]\n", format!("*a{}, ", n - 1).repeat(9));
        let bomb = "a0: &a0 x\n".to_owned() + &(1..20).map(level).collect::<String>();
        let options = parser_options(&bomb, DuplicateKeyPolicy::Error, 1000);
        let error = serde_saphyr::from_str_with_options::<Node>(&bomb, options).err().unwrap();
        assert!(errors::describe(&error).contains("too large"), "{error}");
    }

    #[test]
    fn listeners_parse_as_a_list_of_mappings() {
        let source = "listeners:\n  - endpoint: one\n    addr: 3000\n  - endpoint: two\n";
        let document = parse(source, &env).unwrap();
        let items = &document.listeners;
        let names: Vec<_> = items.iter().map(|(_, item)| item[0].text.as_str()).collect();
        assert_eq!(names, ["one", "two"]);
        assert_eq!(items[0].1[1].text, "3000");
    }

    #[test]
    fn yaml_syntax_errors_are_reported_with_line_and_column() {
        for (source, message) in [
            ("a: 1\nb: [", "2:4: this bracket is never closed"),
            ("a: 1\n}", "2:1: this closing bracket has no opening bracket"),
            ("a", "1:1: expected keys and values"),
            ("a: \"b", "1:4: this quote is never closed"),
            ("a:\n\tb: c", "2:2: tabs are not allowed here; indent with spaces"),
            ("a: @b", "1:4: a value that starts with this character must be quoted"),
            (
                "a: *b",
                "1:4: unknown YAML alias; define its anchor (&name) earlier, or quote the value",
            ),
            ("a: *.b.c # d", "1:4: a value that starts with * must be quoted: \"*.b.c\""),
            ("a:\n- [::1]:80", "2:8: an IPv6 address in brackets must be quoted: \"[::1]:80\""),
            ("- { a: ${B} }", "1:9: a value that contains ${ or * must be quoted inside brackets"),
            ("a: [[::1]:80]", "1:5: an IPv6 address in brackets must be quoted: \"[::1]:80\""),
            ("a: [*]", "1:5: a value that contains ${ or * must be quoted inside brackets"),
            (
                "a: 1\n---\nb: 2",
                "3:1: a second YAML document starts here; the file must contain only one",
            ),
            ("? [a]\n: b", "1:3: a key must be a string, not a list or a mapping"),
            (": a", "1:1: missing key before this colon"),
        ] {
            let (at, why) = parse(source, &env).err().unwrap();
            assert_eq!(format!("{at}: {why}"), message, "{source:?}");
        }
        for source in ["a: b: c", "a: \"\\q\"", "%YAML 3\na: b", &"[".repeat(3000)] {
            let (_, why) = parse(source, &env).err().unwrap();
            assert!(!why.contains(" at line ") && !why.contains("Option"), "{why}");
        }
    }
}
