//! The characters with which untrusted text could control a terminal.

/// Returns whether `c` is a C0 or C1 control, DEL, a line or paragraph separator, or has the
/// Unicode property `Bidi_Control`.
pub fn needs_escaping(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}
