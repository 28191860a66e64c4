//! Expands the environment variables in the values of a configuration file.

/// Looks up an environment variable.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Expands `${VAR}` and `${VAR:default}`, and the shell forms `${VAR:-default}`, `${VAR:=default}`
/// and `${VAR:?message}`. If `is_strict`, an empty variable without a default is an error.
pub(super) fn expand(text: &str, env: Environment<'_>, is_strict: bool) -> Result<String, String> {
    let mut done = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        let (inner, after) = after.split_once('}').ok_or("expected } after ${")?;
        done.push_str(before);
        done.push_str(&look_up(inner, env, is_strict)?);
        rest = after;
    }
    Ok(done + rest)
}

/// Returns the value for the text between `${` and `}`.
fn look_up(inner: &str, env: Environment<'_>, is_strict: bool) -> Result<String, String> {
    if let Some((name, default)) = inner.split_once(':') {
        // After a colon, an empty variable counts as unset.
        return match env(name) {
            Some(value) if !value.is_empty() => Ok(value),
            _ if default.starts_with('?') => {
                Err(format!("the environment variable {name} is empty or not set"))
            }
            _ => Ok(default.strip_prefix(['-', '=']).unwrap_or(default).into()),
        };
    }
    match env(inner) {
        Some(value) if is_strict && value.is_empty() => Err(format!(
            "the environment variable {inner} is empty; set it, or write ${{{inner}:}} to allow an \
             empty value"
        )),
        Some(value) => Ok(value),
        None => Err(format!(
            "the environment variable {inner} is not set; set it, or write ${{{inner}:default}}"
        )),
    }
}
