//! Keeps error reports short, whatever the size of the input that they quote.

use std::borrow::Cow;
use std::collections::BTreeMap;

/// Returns the first `max` messages, each [shortened](shorten), and the number of omitted messages.
///
/// One mistake in a generated file causes many messages that differ only in their numbers, such as
/// a position. Only the first few of those are selected, so that they hide no other error.
pub(crate) fn select(messages: impl Iterator<Item = String>, max: usize) -> (Vec<String>, usize) {
    let mut selected = Vec::new();
    let mut omitted = 0;
    let mut repetitions = BTreeMap::<String, usize>::new();
    for message in messages {
        let message = shorten(&message);
        let count = repetitions.entry(message.replace(char::is_numeric, "")).or_default();
        *count += 1;
        if *count <= REPETITIONS_MAX && selected.len() < max {
            selected.push(message.into_owned());
        } else {
            omitted += 1;
        }
    }
    (selected, omitted)
}

/// Removes the middle of a long message. Its start names the place, and its end often the remedy.
///
/// Remove secrets first, because the remaining part of a secret is not recognizable.
pub fn shorten(message: &str) -> Cow<'_, str> {
    if message.len() <= MESSAGE_BYTES_MAX {
        return message.into();
    }
    let start = message.floor_char_boundary(KEPT_BYTES);
    let end = message.ceil_char_boundary(message.len() - KEPT_BYTES);
    format!("{}[{} bytes omitted]{}", &message[..start], end - start, &message[end..]).into()
}

const REPETITIONS_MAX: usize = 5;
/// The length up to which a message is kept whole. One message can list the errors of a users file.
const MESSAGE_BYTES_MAX: usize = 2048;
/// What remains at each end of a longer message.
const KEPT_BYTES: usize = 250;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_message_keeps_its_start_and_end() {
        let message = format!("key: not {}; fix it", "\u{20ac}".repeat(10_000));
        let short = shorten(&message);
        assert!(short.len() < 600 && short.starts_with("key: not ") && short.ends_with("; fix it"));
    }

    #[test]
    fn repeated_error_hides_no_other_error() {
        let repeated = (1..=100).map(|line| format!("f:{line}: same"));
        let (selected, omitted) = select(repeated.chain(["a".into(), "b".into()]), 6);
        assert_eq!(selected[4..], ["f:5: same", "a"]);
        assert_eq!(omitted, 96);
    }
}
