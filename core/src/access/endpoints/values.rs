//! Parses the values of access rules, for files, flags and the management API alike.

use super::PathPattern;
use super::sanitize::{QUOTES, clean};
use crate::access::login::AllowList;
use crate::basics::prelude::*;
use crate::protocols::colleagues::is_user_name;
use http::Method;
use ipnet::{IpNet, Ipv4Net};

/// The form of the items of a list.
#[derive(Debug)]
pub(super) struct Syntax {
    pub(super) placeholder: &'static str,
    pub(super) item_placeholder: &'static str,
    /// Whether `#` starts a comment. A name or a path can contain that character.
    has_comments: bool,
    /// Returns whether a word after a separator starts a new item, given the item before it.
    starts_item: fn(&str, &str) -> bool,
    /// Checks a new item, and returns the form in which it is stored.
    normalize: fn(&str) -> Result<String, String>,
    /// Checks the items that one text has yielded.
    check_items: fn(&[String]) -> Result<(), String>,
    /// Returns whether a stored item is valid, although it may match nothing.
    pub(super) is_valid_stored: fn(&str) -> bool,
    /// Returns a warning about an item that can be right, but is probably a mistake.
    lint: fn(&str) -> Option<&'static str>,
}

pub(super) const NETWORK_SYNTAX: Syntax = Syntax {
    placeholder: "CIDR,...",
    item_placeholder: "NETWORK",
    has_comments: true,
    // A netmask must be refused together with its address.
    starts_item: |_, word| !word.starts_with("255."),
    normalize: |text| {
        parse_network(text.trim_end_matches('.')).map(|_| text.trim_end_matches('.').into())
    },
    check_items: |_| Ok(()),
    is_valid_stored: |text| parse_network(text).is_ok(),
    lint: |_| None,
};
pub(super) const METHOD_SYNTAX: Syntax = Syntax {
    placeholder: "METHOD,...",
    item_placeholder: "METHOD",
    has_comments: false,
    starts_item: |_, _| true,
    normalize: normalize_method,
    check_items: |_| Ok(()),
    is_valid_stored: |text| parse_method(text).is_ok(),
    lint: |text| {
        let is_known = KNOWN_METHODS.split(' ').any(|known| known.eq_ignore_ascii_case(text));
        (!is_known).then_some("is not a common HTTP method; check its spelling")
    },
};
pub(super) const PATH_SYNTAX: Syntax = Syntax {
    placeholder: "PATH,...",
    item_placeholder: "PATH",
    has_comments: false,
    starts_item: |_, word| word.starts_with('/'),
    normalize: |text| parse_path_pattern(text).and(check_literal_path(text)).map(|()| text.into()),
    check_items: |_| Ok(()),
    is_valid_stored: |text| parse_path_pattern(text).is_ok(),
    lint: |_| None,
};
pub(super) const ACCOUNT_SYNTAX: Syntax = Syntax {
    placeholder: "WHO,...",
    item_placeholder: "ACCOUNT",
    has_comments: false,
    starts_item: starts_account,
    normalize: normalize_account,
    check_items: reject_mixed_accounts,
    is_valid_stored: |text| AllowList::parse([text]).is_ok(),
    // The commas of an LDAP name separate attributes, as in `cn=a,ou=b`.
    lint: |text| {
        (text.contains([',', ';']) && !text.contains('='))
            .then_some("is read as one name; for several, repeat the prefix: group:a,group:b")
    },
};

impl Syntax {
    /// Returns the items in `text`, in the form in which they are stored.
    pub(super) fn parse_items(&self, text: &str) -> Result<Vec<String>, String> {
        let mut items: Vec<String> = Vec::new();
        let text = if self.has_comments { &strip_comments(text) } else { text };
        for word in clean(text).trim_matches(is_separator).split_inclusive(is_separator) {
            let start = word.trim_start_matches(QUOTES);
            match items.last_mut() {
                Some(item) if word.starts_with(is_separator) => item.push_str(word),
                Some(item) if !(self.starts_item)(item, start) => item.push_str(word),
                Some(_) | None => items.push(word.into()),
            }
        }
        // An empty text must be an error, because an empty list restricts nothing.
        items.resize(items.len().max(1), String::new());
        let items = items
            .iter()
            .map(|item| (self.normalize)(&clean(item.trim_end_matches(is_separator))))
            .collect::<Result<Vec<_>, _>>()?;
        (self.check_items)(&items).map(|()| items)
    }

    /// Returns why a stored item probably does not match what its author meant.
    pub(super) fn warning(&self, item: &str) -> Option<String> {
        self.parse_items(item).err().or_else(|| Some(format!("{item:?} {}", (self.lint)(item)?)))
    }
}

/// Removes everything from `#` to the end of each line.
fn strip_comments(text: &str) -> String {
    let lines = text.split(['\n', '\r']).filter_map(|line| line.split('#').next());
    lines.collect::<Vec<_>>().join("\n")
}

/// Parses a list of networks, as the key `networks` of a rule does.
pub fn parse_network_list(text: &str) -> Result<Vec<IpNet>, String> {
    NETWORK_SYNTAX.parse_items(text)?.iter().map(|item| parse_network(item)).collect()
}

fn is_separator(c: char) -> bool {
    c.is_whitespace() || matches!(c, ',' | ';' | '|')
}

/// Names can contain separators, as in `group:Sales Team`, `group:cn=a,ou=b` and `user:saml|a@b`.
fn starts_account(before: &str, word: &str) -> bool {
    // The search in `before` is bounded, so that splitting takes linear time.
    let start = before.get(..before.floor_char_boundary(512)).unwrap_or_default();
    if !is_group_or_user(start.trim_start_matches(QUOTES)) {
        // A space does not end a user's name, which could be the start of `ann lee <ann@x.org>`.
        let name = start.trim_end_matches(' ').strip_suffix([',', ';', '\n']);
        return start.contains('@') || name.is_some_and(|name| is_user_name(name.trim()));
    }
    let is_address = word.contains('@') && !word.contains(['=', '<']);
    is_group_or_user(word) || is_address && !start.trim_end().ends_with([':', '|'])
}

/// Refuses a user's name beside other accounts. It can be a part of a mistyped address, as in
/// `ann,lee@example.com`.
fn reject_mixed_accounts(items: &[String]) -> Result<(), String> {
    match items.iter().find(|item| is_user_name(item)) {
        Some(name) if !items.iter().all(|item| is_user_name(item)) => Err(format!(
            "expected an address, not {name:?}; to allow that user, list it as a separate value"
        )),
        Some(_) | None => Ok(()),
    }
}

fn is_group_or_user(account: &str) -> bool {
    account.starts_with("group:") || account.starts_with("user:")
}

/// Corrects `Ann <ann@example.com>`, `mailto:`, `@example.com` and a final period.
fn normalize_account(text: &str) -> Result<String, String> {
    if let Some((kind, name)) = text.split_once(':').filter(|_| is_group_or_user(text)) {
        let entry = format!("{kind}:{}", clean(name));
        return AllowList::parse([entry.as_str()]).map(|_| entry);
    }
    let bare = clean(text.trim_end_matches('.'));
    let bracketed = bare.strip_suffix('>').and_then(|rest| rest.split_once('<'));
    let bracketed = bracketed.filter(|(name, _)| !name.contains([',', ';', ':', '@']));
    let address = bracketed.map_or(&*bare, |(_, address)| address).trim_start_matches("mailto:");
    let entry = [if address.starts_with('@') { "*" } else { "" }, address].concat();
    let (name, domain) = entry.split_once('@').unwrap_or(("", &entry));
    let is_letter = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_');
    if domain.starts_with("*.") || domain.starts_with('.') {
        Err(format!("{text:?} cannot match subdomains; list each domain, as in *@eu.example.com"))
    } else if !domain.split('.').all(|label| !label.is_empty() && label.chars().all(is_letter))
        || name.starts_with(['\'', '^'])
        || name.contains(|c| c != '\'' && QUOTES.contains(&c) || "()[]\\".contains(c))
    {
        Err(AllowList::invalid_entry_error(text))
    } else {
        AllowList::parse([entry.as_str()]).map(|_| entry)
    }
}

fn normalize_method(text: &str) -> Result<String, String> {
    let name = text.to_ascii_uppercase();
    if ["*", "ALL", "ANY"].contains(&name.as_str()) {
        return Err(format!("{text:?} is not a method; to allow all methods, remove the key"));
    }
    let is_word = name.len() > 2 && name.bytes().all(|b| b.is_ascii_alphabetic() || b == b'-');
    is_word.then_some(name).ok_or_else(|| format!("expected a method such as GET, not {text:?}"))
}

/// Refuses a path that is written as a regular expression, a template, a URL or a list.
pub fn check_literal_path(text: &str) -> Result<(), String> {
    let is_syntax = |c| "^|,{}[]<>\\".contains(c) || c != '\'' && QUOTES.contains(&c);
    let has_syntax = text.contains(is_syntax) || text.ends_with(['$', '\'']);
    if has_syntax || ["/:", "//", "/.+"].iter().any(|part| text.contains(part)) {
        return Err(format!(
            "expected a literal path such as /users/*, not {text:?}; regular expressions and \
             parameters are not supported, and a literal character can be percent-encoded"
        ));
    }
    Ok(())
}

/// The methods of RFC 9110, RFC 4918 and RFC 4791, and others that are in common use.
const KNOWN_METHODS: &str = "GET HEAD POST PUT PATCH DELETE OPTIONS CONNECT TRACE QUERY PURGE \
    PROPFIND PROPPATCH MKCOL COPY MOVE LOCK UNLOCK REPORT SEARCH ACL MKCALENDAR";

/// Parses a boolean: `true`, `yes`, `on` or `1`, and their opposites, in any case.
pub fn parse_bool(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err(format!("expected true or false, not {text:?}")),
    }
}

pub(super) fn parse_method(text: &str) -> Result<Method, String> {
    let method = Method::from_bytes(text.to_ascii_uppercase().as_bytes());
    method.map_err(|_| format!("expected a method such as GET, not {text:?}"))
}

/// Removes the duplicates from an allowlist of methods, and allows HEAD if GET is allowed.
pub(super) fn add_implied_head(given: Vec<Method>) -> Vec<Method> {
    let mut methods = Vec::new();
    for method in given {
        let head = (method == Method::GET).then_some(Method::HEAD);
        for method in [method].into_iter().chain(head) {
            if !methods.contains(&method) {
                methods.push(method);
            }
        }
    }
    methods
}

/// Parses an exact path or a path prefix that ends in `*`.
pub(super) fn parse_path_pattern(text: &str) -> Result<PathPattern, String> {
    let path = PathPattern::parse(text);
    path.ok_or_else(|| format!("expected a path such as /hooks/new or /hooks/*, not {text:?}"))
}

/// Parses a network in CIDR notation, or a single address.
pub fn parse_network(text: &str) -> Result<IpNet, String> {
    let whole = |address: IpAddr| IpNet::from(address);
    let found = text.parse().or_else(|_| text.parse().map(whole)).map_err(|_| {
        format!("expected a network like 10.0.0.0/8, fd00::/8 or an address, not {text:?}")
    })?;
    if found.trunc() != found {
        return Err(format!("{text} has host bits set; did you mean {}?", found.trunc()));
    }
    let mapped = match (found.addr().to_canonical(), found.prefix_len().checked_sub(96)) {
        (IpAddr::V4(address), Some(prefix)) => Ipv4Net::new(address, prefix).ok(),
        (IpAddr::V4(_) | IpAddr::V6(_), _) => None,
    };
    Ok(mapped.map_or(found, IpNet::V4))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_split_and_corrected() {
        let cases: &[(&Syntax, &str, &[&str])] = &[
            (&ACCOUNT_SYNTAX, "group:a,group:b", &["group:a", "group:b"]),
            (&ACCOUNT_SYNTAX, "a@x.com, b@x.com;c@x.com,", &["a@x.com", "b@x.com", "c@x.com"]),
            (
                &ACCOUNT_SYNTAX,
                "group:Sales Team *@x.com user:1",
                &["group:Sales Team", "*@x.com", "user:1"],
            ),
            (
                &ACCOUNT_SYNTAX,
                "group:cn=a, mail=a@x.com,group:b",
                &["group:cn=a, mail=a@x.com", "group:b"],
            ),
            (&ACCOUNT_SYNTAX, "group: eng@x.com", &["group:eng@x.com"]),
            (&ACCOUNT_SYNTAX, "user:samlp|corp|a@x.com", &["user:samlp|corp|a@x.com"]),
            (&ACCOUNT_SYNTAX, "bob, eve,dan", &["bob", "eve", "dan"]),
            (&ACCOUNT_SYNTAX, "group:“Sales\u{a0}Team”", &["group:Sales Team"]),
            (&ACCOUNT_SYNTAX, "“*@x.com”, ‘group:a’", &["*@x.com", "group:a"]),
            (&ACCOUNT_SYNTAX, "\"a@x.com, o'b@x.com\"", &["a@x.com", "o'b@x.com"]),
            (&ACCOUNT_SYNTAX, "\u{200b}@x.com.", &["*@x.com"]),
            (&ACCOUNT_SYNTAX, "Ann Lee <a@x.com>; mailto:b@x.com", &["a@x.com", "b@x.com"]),
            (&PATH_SYNTAX, "/a /b, /c/*;/d", &["/a", "/b", "/c/*", "/d"]),
            (&PATH_SYNTAX, "“/my files/*”", &["/my files/*"]),
            (
                &PATH_SYNTAX,
                "/$metadata,/a:b;v=1,/%7Bid%7D",
                &["/$metadata", "/a:b;v=1", "/%7Bid%7D"],
            ),
            (&METHOD_SYNTAX, "get|Post, 'PUT'", &["GET", "POST", "PUT"]),
            (&NETWORK_SYNTAX, "“10.0.0.0/8” ::1; 192.0.2.1.", &["10.0.0.0/8", "::1", "192.0.2.1"]),
        ];
        for (syntax, text, items) in cases {
            assert_eq!(syntax.parse_items(text).unwrap(), *items, "{text}");
            for item in *items {
                // `pico rule set` reads a value, and the node reads the result again.
                assert_eq!(syntax.parse_items(item).unwrap(), [*item]);
                assert!((syntax.is_valid_stored)(item) && syntax.warning(item).is_none(), "{item}");
            }
        }
    }

    #[test]
    fn values_that_cannot_match_are_refused() {
        let cases: &[(&Syntax, &[&str])] = &[
            (
                &ACCOUNT_SYNTAX,
                &["x.com", "*.x.com", "*@*.x.com", "*@.x.com", "a@x..com", "*@x.com/"],
            ),
            (
                &ACCOUNT_SYNTAX,
                &["“a@x.com", "a@x.com,b", "x.com, Bob <b@x.com>", "^a@x\\.com$", "@"],
            ),
            (
                &PATH_SYNTAX,
                &["^/api", "/api$", "/api/.*", "/api/.+", "/(a|b)", "/a/*/b", "/api/**"],
            ),
            (
                &PATH_SYNTAX,
                &["/u/{id}", "/u/:id", "/u/<id>", "/u/[id]", "https://x.com/a", "/a?b", "/a,b"],
            ),
            (&METHOD_SYNTAX, &["*", "all", "ANY", "GET/POST", "[GET]", "GET."]),
            (&NETWORK_SYNTAX, &["10.0.0.0 255.0.0.0", "10.0.0.1 - 10.0.0.9", "10.0.*.*"]),
        ];
        for (syntax, texts) in cases {
            for text in texts.iter().chain(&["", " , ", "“”", "\u{200b}"]) {
                assert!(
                    syntax.parse_items(text).is_err(),
                    "{text}: {:?}",
                    syntax.parse_items(text)
                );
            }
        }
    }

    #[test]
    fn ambiguous_values_are_kept_with_a_warning() {
        for (syntax, text) in
            [(ACCOUNT_SYNTAX, "group:a,b"), (ACCOUNT_SYNTAX, "user:1;2"), (METHOD_SYNTAX, "PSOT")]
        {
            assert_eq!(syntax.parse_items(text).unwrap(), [text]);
            assert!(syntax.warning(text).is_some(), "{text}");
        }
    }
}
