//! Generates a random endpoint name when the user gives none.

use crate::auth::token;
use crate::driver::process;
use pico_core::auth::EndpointPattern;
use serde_json::Value;
use std::io;

/// Generates an unguessable endpoint name. If the agent's token lists endpoints, returns the first
/// one, with any `*` replaced by a random name.
pub(super) fn generate(token: Option<&str>) -> io::Result<String> {
    let words = words()?;
    let pattern = token.and_then(first_pattern);
    Ok(pattern.map_or_else(|| words.clone(), |pattern| pattern.as_str().replace('*', &words)))
}

/// Returns the first endpoint pattern in the `endpoints` claim of a token from `pico token create`.
fn first_pattern(text: &str) -> Option<EndpointPattern> {
    let claims = token::claims(text)?;
    let first = claims.get("endpoints")?.as_array()?.first().and_then(Value::as_str)?;
    EndpointPattern::parse(first).ok()
}

/// Returns three pronounceable words (proquints) of 16 random bits each. See D. Wilkerson, "A
/// Proposal for Proquints".
fn words() -> io::Result<String> {
    let random = process::random()?;
    let (pairs, _) = random.as_chunks();
    let words = pairs.iter().take(3).map(|bits| word(u16::from_be_bytes(*bits)));
    Ok(words.collect::<Vec<_>>().join("-"))
}

/// Encodes 16 bits as a proquint: four bits per consonant and two per vowel.
fn word(bits: u16) -> String {
    let letter = |letters: &str, shift: u16| {
        let place = usize::from(bits >> shift) % letters.len();
        char::from(letters.as_bytes()[place])
    };
    let (consonants, vowels) = ("bdfghjklmnprstvz", "aiou");
    [(consonants, 12), (vowels, 10), (consonants, 6), (vowels, 4), (consonants, 0)]
        .map(|(letters, shift)| letter(letters, shift))
        .iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::gossip::Key;
    use serde_json::json;

    #[test]
    fn words_are_those_of_the_proposal_and_names_differ() {
        // The proquint proposal encodes 127.0.0.1 as lusab-babad.
        assert_eq!([0x7f00, 0x0001].map(word), ["lusab", "babad"]);
        assert_ne!(generate(None).unwrap(), generate(None).unwrap());
    }

    #[test]
    fn a_name_is_one_that_the_token_is_for() {
        let generated = |endpoints: &[&str]| {
            let token = token::sign(&Key::new([1; 32]), &json!({ "endpoints": endpoints }));
            generate(Some(&token.unwrap())).unwrap()
        };
        assert_eq!(generated(&["Shop", "other"]), "shop");
        let (name, plain) = (generated(&["team-*-dev"]), generated(&["*"]));
        assert_eq!(name.len(), plain.len() + "team--dev".len());
        assert!(name.starts_with("team-") && name.ends_with("-dev"), "{name}");
        for other in [generated(&[]), generate(Some("secret")).unwrap()] {
            assert_eq!(other.len(), plain.len(), "{other}");
        }
    }
}
