//! Escape sequences in Windows consoles.

/// Makes the consoles of standard output and standard error interpret escape sequences. Returns
/// `false` if a console cannot do that, and would print them instead.
#[cfg(windows)]
pub fn enable_escapes() -> bool {
    use winapi_util::HandleRef;
    use winapi_util::console::{mode, set_mode};
    /// `ENABLE_PROCESSED_OUTPUT` and `ENABLE_VIRTUAL_TERMINAL_PROCESSING`.
    const ESCAPES: u32 = 0x1 | 0x4;
    // A file, a pipe or the terminal of Git Bash has no mode.
    let enable = |out: HandleRef| {
        mode(&out).ok().is_none_or(|before| set_mode(&out, before | ESCAPES).is_ok())
    };
    [HandleRef::stdout(), HandleRef::stderr()].map(enable) == [true, true]
}

/// Returns `true`, because other terminals need no preparation.
#[cfg(not(windows))]
pub fn enable_escapes() -> bool {
    true
}
