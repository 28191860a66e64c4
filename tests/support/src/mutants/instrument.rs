//! Compiles all mutants into one program, a technique known as mutant schemata.
//!
//! Each mutated function starts with a copy of its body that has the mutant applied. The copy runs
//! instead of the original if [`VARIABLE`] names the mutant. Functions are found by indentation, so
//! the source must be formatted with rustfmt.

use super::list::Mutant;
use std::ops::Range;

/// The environment variable that names the active mutant.
pub(super) const VARIABLE: &str = "PICO_MUTANT";

/// Inserts `mutants` into the Rust code `source`. Each runs only if [`VARIABLE`] names it.
pub(super) fn instrument<'a>(
    source: &str,
    mutants: impl IntoIterator<Item = &'a Mutant>,
) -> Result<String, String> {
    let mut edits = Vec::new();
    for mutant in mutants {
        let found = mutant.locate(source)?;
        let function = enclosing_function(source, &found)
            .ok_or("`find` must be inside the body of one function")?;
        let Range { start, end } = function.body;
        let body = [&source[start..found.start], &mutant.replace, &source[found.end..end]].concat();
        edits.push((start..start, switch(&mutant.name, &body)));
        // A `const fn` cannot read the environment.
        edits.extend(function.const_keyword.map(|keyword| (keyword, String::new())));
    }
    edits.sort_by_key(|(range, _)| range.start);
    // Remove `const` only once from a function that has several mutants.
    edits.dedup();
    let mut result = source.to_owned();
    for (range, text) in edits.into_iter().rev() {
        result.replace_range(range, &text);
    }
    Ok(result)
}

/// The positions of a function's parts in its file.
struct Function {
    const_keyword: Option<Range<usize>>,
    /// The lines between the braces.
    body: Range<usize>,
}

/// Returns the innermost function whose body contains `range`.
fn enclosing_function(source: &str, range: &Range<usize>) -> Option<Function> {
    source[..range.start]
        .rmatch_indices("fn ")
        .filter_map(|(at, _)| function_at(source, at))
        .find(|function| function.body.start <= range.start && range.end <= function.body.end)
}

/// Returns the function whose keyword `fn` is at the offset `at`.
fn function_at(source: &str, at: usize) -> Option<Function> {
    let prefix = source[..at].rsplit('\n').next()?;
    let qualifiers = prefix.trim_start();
    if qualifiers.contains("//") {
        return None;
    }
    let indent = prefix.strip_suffix(qualifiers)?;
    let start = at + source[at..].find("{\n")? + 2;
    let end = start + source[start..].find(&format!("\n{indent}}}\n"))? + 1;
    let const_keyword = qualifiers.ends_with("const ").then(|| at - "const ".len()..at);
    Some(Function { const_keyword, body: start..end })
}

/// Returns a statement that returns the value of `body` if the mutant `name` is active.
fn switch(name: &str, body: &str) -> String {
    format!(
        "#[allow(warnings)] if {{
            extern crate std;
            static ACTIVE: std::sync::OnceLock<bool> = std::sync::OnceLock::new();
            *ACTIVE.get_or_init(|| std::env::var({VARIABLE:?}).as_deref() == Ok({name:?}))
        }} {{ return {{\n{body}}}; }}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::super::list::Killers;
    use super::*;

    const SOURCE: &str = "\
const LIMIT: u8 = 3;
impl Window {
    pub const fn allows(&self) -> bool {
        fn inner() {
            first();
        }
        // This fn compares.
        if self.open {
            a <= b
        }
    }
}
";

    fn mutant(name: &str, find: &str, replace: &str) -> Mutant {
        let [name, file, find, replace] = [name, "core/a.rs", find, replace].map(str::to_owned);
        Mutant { name, file, find, replace, killed_by: Killers::Tests(Vec::new()) }
    }

    #[test]
    fn each_mutant_of_a_function_gets_its_own_copy_of_the_body() {
        let (head, rest) = SOURCE.split_at(SOURCE.find("        fn inner").unwrap());
        let body = rest.strip_suffix("    }\n}\n").unwrap();
        let expected = head.replace("const fn", "fn")
            + &switch("less", &body.replace("<=", "<"))
            + &switch("more", &body.replace("<=", ">"))
            + rest;
        let mutants = [mutant("less", "<=", "<"), mutant("more", "<=", ">")];
        assert_eq!(instrument(SOURCE, &mutants), Ok(expected));
    }

    #[test]
    fn switch_is_added_to_the_innermost_function() {
        let body = "            first();\n";
        let expected = SOURCE.replace(body, &(switch("a", &body.replace("first", "last")) + body));
        assert_eq!(instrument(SOURCE, [&mutant("a", "first", "last")]), Ok(expected));
    }

    #[test]
    fn text_outside_a_function_body_is_rejected() {
        for find in ["= 3", "&self", "}\n}"] {
            let error = instrument(SOURCE, [&mutant("a", find, "")]).unwrap_err();
            assert!(error.contains("inside the body"), "{find}: {error}");
        }
    }
}
