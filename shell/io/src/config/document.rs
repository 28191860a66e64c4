//! Reads a configuration file as dotted keys with their values and positions.

use super::key::{Keys, Shape};
use super::variables::{self, Environment};
use crate::parse::config_error::ConfigError;
use crate::parse::yaml::{self, Field, Node, Position, Value};
use crate::parse::{file_name, text};
use std::collections::BTreeSet;
use std::mem;
use std::path::Path;

/// The parsed contents of a configuration file.
#[derive(Default)]
pub(super) struct Document {
    /// The keys and values, in file order.
    pub(super) entries: Vec<Entry>,
    /// The position of the `listeners` key, if present.
    pub(super) listeners_position: Option<Position>,
    /// The start position and the entries of each item in `listeners`.
    pub(super) listeners: Vec<(Position, Vec<Entry>)>,
    /// The errors found in the file.
    pub(super) errors: Vec<Problem>,
    /// A warning for each value of which a part is an empty variable.
    pub(super) empty_variable_warnings: Vec<Problem>,
    /// The keys whose value is null, `[]` or `{}`, and whether each belongs to a listener.
    pub(super) blank_keys: Vec<(Position, String, bool)>,
    /// Messages about invisible characters in the file, each with its location.
    pub(super) invisible_char_warnings: Vec<ConfigError>,
}

/// One key and value from a configuration file. A list produces one entry per item.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    /// The dotted name of the key.
    pub(super) name: String,
    /// The value as written, with environment variables expanded.
    pub(super) text: String,
    /// The position of the key.
    pub(super) key_position: Position,
    /// The position of the value.
    pub(super) value_position: Position,
    /// Whether the value is an item of a list.
    pub(super) is_list_item: bool,
    /// Whether the value consists only of environment variables that expanded to nothing.
    pub(super) expands_to_empty: bool,
}

/// An error or warning at a position in the file.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Problem {
    pub(super) position: Position,
    /// Its key is empty if the problem is in the file's structure.
    pub(super) error: ConfigError,
}

impl Problem {
    pub(super) fn new(position: Position, key: &str, message: impl Into<String>) -> Self {
        let message: String = message.into();
        let error = if key.is_empty() { message.into() } else { ConfigError::new(key, message) };
        Self { position, error }
    }
}

impl<S> Keys<S> {
    /// Reads the configuration file at `path`, without checking its keys and values.
    pub(super) fn read_document(&self, path: &Path) -> Result<Document, String> {
        file_name::check(path).map_err(|why| format!("configuration file: {why}"))?;
        let shown = path.display();
        let source =
            text::read_cached(path).map_err(|why| format!("cannot read {shown}: {why}"))?;
        let mut messages: Vec<_> = yaml::find_invisible_chars(&source)
            .map(|(line, column, why)| {
                ConfigError::from(why).at(format!("{shown}:{line}:{column}"))
            })
            .collect();
        let env = |name: &str| Some(text::trim_value(&std::env::var(name).ok()?).to_owned());
        let takes_mappings =
            |name: &str| self.find(name).is_some_and(|key| key.shape == Shape::Mappings);
        match Document::parse(&source, &env, &takes_mappings) {
            Ok(document) => Ok(Document { invisible_char_warnings: messages, ..document }),
            Err((at, why)) => {
                messages.push(ConfigError::from(why).at(format!("{shown}:{at}")));
                Err(ConfigError::join(messages, "", "\n"))
            }
        }
    }
}

impl Document {
    fn parse(
        source: &str,
        env: Environment<'_>,
        takes_mappings: &dyn Fn(&str) -> bool,
    ) -> Result<Self, (Position, String)> {
        let root = yaml::parse(source, yaml::VALUES_MAX, yaml::quoting_hint)?;
        let mut reader =
            Reader { env, takes_mappings, document: Self::default(), in_listener: false };
        match &root.value {
            Value::Null => {}
            Value::Map(fields) => reader.read_map("", fields),
            Value::List(_) => return Err((root.position, NOT_A_MAPPING.into())),
            Value::Text(_) | Value::NumberOrBool(_) => {
                return Err((root.position, "expected keys and values".into()));
            }
        }
        Ok(reader.document)
    }
}

/// Walks the tree of a file, and fills a [`Document`].
struct Reader<'a> {
    env: Environment<'a>,
    takes_mappings: &'a dyn Fn(&str) -> bool,
    document: Document,
    /// Whether the reader is inside an item of `listeners`.
    in_listener: bool,
}

impl Reader<'_> {
    fn read_map(&mut self, prefix: &str, fields: &[Field]) {
        let mut seen = BTreeSet::new();
        for field in fields {
            let name = match prefix {
                "" => field.name.clone(),
                _ => format!("{prefix}.{}", field.name),
            };
            // Every value below a key gets a copy of its name.
            if name.len() > NAME_MAX {
                self.report(field.position, "", "this key is too long");
            } else if seen.insert(&field.name) {
                self.read_field(&name, field.position, &field.node);
            } else {
                let fix = if matches!(field.node.value, Value::Map(_)) {
                    "move the keys of this section into the first one"
                } else if name == LISTENERS_KEY {
                    "move these listeners into the first list"
                } else {
                    "remove one of the two"
                };
                self.report(field.position, "", format!("duplicate key {name}; {fix}"));
            }
        }
    }

    /// Reads the value of the key `name`, which is at the position `key`.
    fn read_field(&mut self, name: &str, key: Position, node: &Node) {
        let is_routes = name == ROUTES_KEY && self.in_listener;
        match &node.value {
            _ if name == LISTENERS_KEY && !self.in_listener => self.read_listeners(key, node),
            _ if node.is_empty() && is_access_restriction(name) => {
                self.report(key, name, EMPTY_RESTRICTION);
            }
            _ if node.is_empty() => {
                self.document.blank_keys.push((key, name.into(), self.in_listener));
            }
            _ if is_headers_key(name) => self.read_headers(name, key, node),
            Value::Map(_) if (self.takes_mappings)(name) => {
                self.report(node.position, name, "expected a list, with a dash before each port");
            }
            Value::Map(_) if is_routes => self.report(node.position, name, NOT_A_LIST_OF_ROUTES),
            Value::Map(fields) => self.read_map(name, fields),
            Value::List(items) => {
                for (index, item) in items.iter().enumerate() {
                    // The keys of a route get names such as `routes[0].path`.
                    if is_routes && let Value::Map(fields) = &item.value {
                        self.read_map(&format!("{name}[{index}]"), fields);
                    } else {
                        self.read_value(name, key, item, true);
                    }
                }
            }
            Value::Null | Value::Text(_) | Value::NumberOrBool(_) => {
                self.read_value(name, key, node, false);
            }
        }
    }

    fn read_listeners(&mut self, key: Position, node: &Node) {
        self.document.listeners_position = Some(key);
        let items = match &node.value {
            Value::List(items) if !items.is_empty() => items,
            Value::List(_) | Value::Null => {
                return self.report(key, LISTENERS_KEY, "expected at least one listener");
            }
            Value::Text(_) | Value::NumberOrBool(_) | Value::Map(_) => {
                return self.report(node.position, LISTENERS_KEY, NOT_A_LIST_OF_LISTENERS);
            }
        };
        let outer_entries = mem::take(&mut self.document.entries);
        self.in_listener = true;
        for item in items {
            let Value::Map(fields) = &item.value else {
                self.report(item.position, "", NOT_A_LISTENER);
                continue;
            };
            self.read_map("", fields);
            let entries = mem::take(&mut self.document.entries);
            self.document.listeners.push((item.position, entries));
        }
        self.in_listener = false;
        self.document.entries = outer_entries;
    }

    /// Reads header rules, from a mapping or a list. Each becomes an entry with the text
    /// `NAME: VALUE`, which is the form that a flag takes. Errors repeat no text, which is secret.
    fn read_headers(&mut self, name: &str, key: Position, node: &Node) {
        let rules = match &node.value {
            Value::List(items) => {
                return items.iter().for_each(|item| self.read_headers(name, key, item));
            }
            Value::Map(fields) => {
                fields.iter().map(|field| (format!("{}: ", field.name), &field.node)).collect()
            }
            Value::Null | Value::Text(_) | Value::NumberOrBool(_) => vec![(String::new(), node)],
        };
        for (start, node) in rules {
            match self.expand_scalar(node, true) {
                Ok(value) => self.document.entries.push(Entry {
                    name: name.into(),
                    text: start + &value,
                    key_position: key,
                    value_position: node.position,
                    is_list_item: true,
                    expands_to_empty: false,
                }),
                Err(_) if node.is_null() => self.report(node.position, name, BLANK_HEADER),
                Err(why) => self.report(node.position, name, why),
            }
        }
    }

    fn read_value(&mut self, name: &str, key: Position, node: &Node, is_list_item: bool) {
        match self.expand_leniently(name, node) {
            Ok(text) if text.is_empty() && is_access_restriction(name) => {
                self.report(node.position, name, EMPTY_RESTRICTION);
            }
            Ok(text) => self.document.entries.push(Entry {
                name: name.into(),
                expands_to_empty: text.is_empty() && node.text() != Some(""),
                text,
                key_position: key,
                value_position: node.position,
                is_list_item,
            }),
            Err(why) => self.report(node.position, name, why),
        }
    }

    /// Expands a value, and decides whether an empty variable in it is an error or a warning.
    fn expand_leniently(&mut self, name: &str, node: &Node) -> Result<String, String> {
        let why = match self.expand(name, node, true) {
            Err(why) if allows_empty_variables(name) => why,
            result => return result,
        };
        let text = self.expand(name, node, false)?;
        // `./${SITE}` must not serve the parent of the intended folder.
        if name == "addr" && text.ends_with('/') && !text.contains("://") {
            return Err(why);
        }
        // A wholly empty value counts as unset, but the default of a URL could be another server.
        if !text.is_empty() || name.ends_with("-url") {
            self.document.empty_variable_warnings.push(Problem::new(node.position, name, why));
        }
        Ok(text)
    }

    /// Returns a value in the form that a flag takes, which for a mapping is `key=value,key=value`.
    fn expand(&self, name: &str, node: &Node, is_strict: bool) -> Result<String, String> {
        let Value::Map(fields) = &node.value else { return self.expand_scalar(node, is_strict) };
        if !(self.takes_mappings)(name) {
            return Err("expected a value".into());
        }
        let mut pairs = Vec::new();
        for Field { name, node, .. } in fields {
            let text =
                self.expand_scalar(node, is_strict).map_err(|why| format!("{name}: {why}"))?;
            if text.contains([',', ';']) {
                return Err(format!("{name}: expected one value, not {text:?}"));
            }
            pairs.push(format!("{name}={text}"));
        }
        // An empty text would clear the list.
        if pairs.is_empty() { Err("expected keys and values".into()) } else { Ok(pairs.join(",")) }
    }

    fn expand_scalar(&self, node: &Node, is_strict: bool) -> Result<String, String> {
        let text = node.text().ok_or("expected a value")?;
        variables::expand(text::trim_value(text), self.env, is_strict)
    }

    fn report(&mut self, position: Position, key: &str, message: impl Into<String>) {
        self.document.errors.push(Problem::new(position, key, message));
    }
}

/// Returns whether a key restricts access. Such a key must not be empty, because that would allow
/// everything.
pub(super) fn is_access_restriction(name: &str) -> bool {
    name.trim_start_matches("service.").split('.').next() == Some("access")
}

/// Returns whether a key holds header rules, whose values are secret.
pub(super) fn is_headers_key(name: &str) -> bool {
    matches!(name.rsplit('.').next(), Some("request-headers" | "response-headers"))
}

/// Returns whether `${VAR}` can be empty in the value of a key. In the other keys, an incomplete
/// value would weaken a protection, or publish more than was intended.
fn allows_empty_variables(name: &str) -> bool {
    !name.starts_with(ROUTES_KEY)
        && !name.split('.').any(|part| matches!(part, "auth" | "tls" | "endpoints-file"))
}

/// The error for a configuration file that is a list, and so is probably a rules file.
const NOT_A_MAPPING: &str = "expected keys and values, not a list. If this is a rules file, \
     check the configuration file that refers to it: pico config check pico.yaml";
const NOT_A_LIST_OF_LISTENERS: &str =
    "expected a list of listeners, each starting with a dash, such as: - endpoint: my-endpoint";
const NOT_A_LISTENER: &str = "expected a listener with the keys endpoint and addr";
const NOT_A_LIST_OF_ROUTES: &str = "expected a list, such as [{path: /api, addr: 8000}]";
const BLANK_HEADER: &str = "expected a value, or \"\" to remove the header";
const EMPTY_RESTRICTION: &str =
    "expected at least one value; remove the key if you want no such restriction";

/// The key whose value is the list of an agent's listeners.
pub(super) const LISTENERS_KEY: &str = "listeners";
/// The key whose value is the list of a listener's path routes.
pub(super) const ROUTES_KEY: &str = "routes";
/// Maximum length of a dotted key in bytes, which is about twice that of the longest known key.
const NAME_MAX: usize = 80;

#[cfg(test)]
mod tests {
    use super::*;

    fn env(name: &str) -> Option<String> {
        let value = [("PORT", "9000"), ("EMPTY", "")].into_iter().find(|(known, _)| *known == name);
        value.map(|(_, value)| value.to_owned())
    }

    fn parse(source: &str) -> Result<Document, (Position, String)> {
        Document::parse(source, &env, &|_| false)
    }

    fn entries(source: &str) -> Vec<(String, String, String)> {
        let document = parse(source).unwrap();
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
        assert!(variables::expand("${HOST:?which}", &|_| Some(String::new()), false).is_err());
        assert_eq!(text("a: \"${NONE:}\""), "");
        assert_eq!(text("a: ${EMPTY}"), "");
        assert_eq!(text("a.tls.cert: ${EMPTY:}"), "");
        let forgotten = parse("a.auth.keys-file: ${EMPTY}").unwrap().errors;
        assert!(
            forgotten[0]
                .error
                .to_string()
                .contains("EMPTY is empty; set it, or write ${EMPTY:} to allow")
        );
    }

    #[test]
    fn every_error_is_reported_with_line_and_column() {
        let source = "b: 1\na: ${NONE}\nlisteners: [3]\nc: [{x: 1}]\nd: {e: 1, e: 2}\nb: 2\naccess: \
             {paths: []}\nd: {f: 3}\n";
        let document = parse(source).unwrap();
        let message = document
            .errors
            .iter()
            .map(|Problem { position, error }| format!("{position}: {error}"));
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
    }

    #[test]
    fn listeners_parse_as_a_list_of_mappings() {
        let source = "listeners:\n  - endpoint: one\n    addr: 3000\n  - endpoint: two\n";
        let document = parse(source).unwrap();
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
            let (at, why) = parse(source).err().unwrap();
            assert_eq!(format!("{at}: {why}"), message, "{source:?}");
        }
        for source in ["a: b: c", "a: \"\\q\"", "%YAML 3\na: b", &"[".repeat(3000)] {
            let (_, why) = parse(source).err().unwrap();
            assert!(!why.contains(" at line ") && !why.contains("Option"), "{why}");
        }
    }
}
