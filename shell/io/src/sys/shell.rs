//! The syntax of the commands that Pico prints for users to copy.

/// A family of shells with the same quoting rules.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shell {
    /// `sh` and its descendants.
    Posix,
    /// Windows PowerShell and its successors. Where possible, a command also works in `cmd.exe`.
    PowerShell,
}

impl Shell {
    /// The usual shell of this operating system.
    pub const NATIVE: Self = if cfg!(windows) { Self::PowerShell } else { Self::Posix };

    /// Quotes one argument, if necessary.
    pub fn quote(self, word: &str) -> String {
        let is_plain = |more: &str| word.chars().all(|c| c.is_alphanumeric() || more.contains(c));
        // PowerShell treats typographic quotation marks like ASCII ones.
        let is_expanded = |c| "\"“”„$`%".contains(c);
        match self {
            Self::Posix if is_plain("/.-_@+,=:") => word.to_owned(),
            Self::Posix => format!("'{}'", word.replace('\'', r"'\''")),
            Self::PowerShell if is_plain(r"/.-_@+=:\") && !word.starts_with('@') => word.to_owned(),
            // `cmd.exe` has only double quotes, and a final backslash would escape the closing one.
            Self::PowerShell if !word.contains(is_expanded) && !word.ends_with('\\') => {
                format!("\"{word}\"")
            }
            Self::PowerShell => {
                let doubled = |c| std::iter::repeat_n(c, if "'‘’‚‛".contains(c) { 2 } else { 1 });
                format!("'{}'", word.chars().flat_map(doubled).collect::<String>())
            }
        }
    }

    /// Returns the command that runs curl. In Windows PowerShell, `curl` is another program.
    pub const fn curl(self) -> &'static str {
        match self {
            Self::Posix => "curl",
            Self::PowerShell => "curl.exe",
        }
    }

    /// Returns the curl arguments that select an endpoint.
    pub fn endpoint_header(self, endpoint: &str) -> String {
        format!("-H {}", self.quote(&format!("x-pico-endpoint: {endpoint}")))
    }

    /// Returns the character that continues a command on the next line.
    pub const fn line_continuation(self) -> char {
        match self {
            Self::Posix => '\\',
            Self::PowerShell => '`',
        }
    }
}
