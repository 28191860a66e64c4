//! "Did you mean" suggestions for misspelled names.

/// Returns the error message for an unknown key, suggesting a nested or similar key if there is
/// one.
pub(crate) fn unknown_key_error<'a>(
    name: &str,
    known: impl Iterator<Item = &'a str> + Clone,
) -> String {
    match suggest_key(name, known) {
        Some(key) if has_segment_prefix(key, name, '.') => {
            format!("{name}: expected nested keys, such as {key}")
        }
        Some(key) => format!("unknown key {name}; did you mean {key}?"),
        None => format!("unknown key {name}"),
    }
}

/// Returns the key that an unknown key probably stands for.
pub(crate) fn suggest_key<'a>(
    name: &str,
    known: impl Iterator<Item = &'a str> + Clone,
) -> Option<&'a str> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    if let Some(below) = known.clone().find(|key| has_segment_prefix(key, name, '.')) {
        return Some(below);
    }
    let is_password =
        ["basic-auth", "password", "users"].iter().any(|suffix| name.ends_with(suffix));
    let end = if is_password { "access.users-file".into() } else { format!(".{name}") };
    let nested = known.clone().find(|key| key.ends_with(&end));
    // A key that shares only some letters or the opposite meaning would mislead.
    let bare = name.replace('_', "-").replace("allowed-", "").replace("allow-", "");
    let exact = known.clone().find(|key| *key == bare);
    let is_related = |key: &&str| {
        let last_word = |key: &'_ str| key.rsplit(['.', '-', '_']).next().map(str::to_owned);
        let words = last_word(name).zip(last_word(key));
        !(name.contains("allow") && key.contains("deny"))
            && (strsim::damerau_levenshtein(name, key) <= 2
                || key.starts_with(name)
                || name.starts_with(*key)
                || words.is_some_and(|(one, other)| strsim::damerau_levenshtein(&one, &other) <= 2))
    };
    exact.or_else(|| nearest(name, known.filter(is_related))).or(nested)
}

/// Returns the value for the name `text`, in any letter case, or suggests a similar name.
pub(crate) fn parse_or_suggest<T: Copy>(text: &str, known: &[(&str, T)]) -> Result<T, String> {
    let found = known.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    found.map(|(_, value)| *value).ok_or_else(|| {
        let names: Vec<_> = known.iter().map(|(name, _)| *name).collect();
        let near = nearest(&text.to_ascii_lowercase(), names.iter().copied());
        let near = near.map(|near| format!("; did you mean {near}?")).unwrap_or_default();
        format!("expected one of {}, not {text}{near}", names.join(", "))
    })
}

/// Parses one of a few keywords, ignoring case. The error lists them all.
pub(crate) fn parse_keyword<T: Copy>(text: &str, known: &[(&str, T)]) -> Result<T, String> {
    let found = known.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    let names = || format_alternatives(known.iter().map(|(name, _)| *name));
    found.map(|(_, value)| *value).ok_or_else(|| format!("expected {}, not {text:?}", names()))
}

/// Formats names as `a, b or c`.
pub fn format_alternatives(names: impl IntoIterator<Item = impl Into<String>>) -> String {
    match names.into_iter().map(Into::into).collect::<Vec<String>>().as_slice() {
        [others @ .., last] if !others.is_empty() => format!("{} or {last}", others.join(", ")),
        all => all.concat(),
    }
}

/// Returns the known name with the smallest Damerau-Levenshtein distance to `name`, if that
/// distance is at most a third of the longer name's length.
pub(crate) fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let near = known.map(|key| (strsim::damerau_levenshtein(name, key), key)).min();
    near.filter(|(distance, key)| *distance <= name.len().max(key.len()) / 3).map(|(_, key)| key)
}

/// Returns whether `name` equals `start`, or starts with `start` followed by a separator.
pub(crate) fn has_segment_prefix(name: &str, start: &str, separator: char) -> bool {
    name.strip_prefix(start).is_some_and(|rest| rest.is_empty() || rest.starts_with(separator))
}

/// The length beyond which a text is no misspelled name. Edit distances are slow to compute.
const NAME_BYTES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_key_error_suggests_a_similar_key_if_any() {
        let keys = || ["proxy.bind-addr", "admin.bind-addr", "workers"].into_iter();
        let near = unknown_key_error("proxy.bind-adr", keys());
        assert_eq!(near, "unknown key proxy.bind-adr; did you mean proxy.bind-addr?");
        assert_eq!(unknown_key_error("zzz", keys()), "unknown key zzz");
        let keys = || ["access.private", "access.users-file"].into_iter();
        assert!(unknown_key_error("private", keys()).ends_with("access.private?"));
        assert!(unknown_key_error("basic-auth", keys()).ends_with("access.users-file?"));
    }

    #[test]
    fn suggestion_is_neither_the_opposite_nor_an_unrelated_key() {
        let keys = ["deny-networks-file", "networks-file", "access.allow"];
        let error = |name, keys: &[&'static str]| unknown_key_error(name, keys.iter().copied());
        assert!(error("allow-networks-file", &keys).ends_with(" networks-file?"));
        assert_eq!(error("allow-networks-file", &keys[..1]), "unknown key allow-networks-file");
        assert_eq!(error("access_log", &keys), "unknown key access_log");
    }

    #[test]
    fn section_used_as_a_key_suggests_a_nested_key() {
        let message = unknown_key_error("proxy", ["proxy.bind-addr"].into_iter());
        assert_eq!(message, "proxy: expected nested keys, such as proxy.bind-addr");
    }
}
