//! Formats a curl command for PowerShell.
//!
//! Windows PowerShell drops quotation marks from the arguments of programs, and pipes only ASCII.
//! The options therefore go to curl as a configuration, and other bytes through temporary files.

use data_encoding::BASE64;
use std::fmt::Write as _;

/// A curl option, such as `--head`, and its value if it takes one.
pub type CurlOption = (&'static str, Option<Vec<u8>>);

/// Returns a command that runs curl with `options` and `body`. Without a `--url` option, the
/// command takes the URL from `PICO_URL`.
pub fn powershell_command(options: &[CurlOption], body: &[u8]) -> String {
    let mut config = Vec::new();
    let mut files = Vec::new();
    for (name, value) in options {
        push_config_line(&mut config, name, value.as_deref());
    }
    let has_url = options.iter().any(|(name, _)| *name == "--url");
    let mut arguments = String::from(if has_url { "" } else { " --url $env:PICO_URL" });
    if body.len() > INLINE_BODY_BYTES_MAX || !is_plain(body) {
        files.push(("$body", body));
        arguments += " --data-binary \"@$body\"";
    } else if !body.is_empty() {
        push_config_line(&mut config, "--data-raw", Some(body));
    }
    let run = if is_plain(&config) {
        // Every line starts with an option, so none can end the here-string.
        format!("@'\n{}'@ | curl.exe --config -{arguments}", String::from_utf8_lossy(&config))
    } else {
        files.push(("$config", &config));
        format!("curl.exe --config $config{arguments}")
    };
    let mut before = String::new();
    let mut after = String::new();
    for (file, bytes) in files {
        let bytes = format!("[Convert]::FromBase64String('{}')", BASE64.encode(bytes));
        let _ = writeln!(before, "{file} = [IO.Path]::GetTempFileName()");
        let _ = writeln!(before, "[IO.File]::WriteAllBytes({file}, {bytes})");
        let _ = write!(after, "; Remove-Item -LiteralPath {file}");
    }
    before + &run + &after
}

/// Appends an option in the syntax of `curl --config`.
fn push_config_line(config: &mut Vec<u8>, name: &str, value: Option<&[u8]>) {
    config.extend(name.bytes());
    if let Some(value) = value {
        config.extend(b" \"");
        for byte in value {
            match byte {
                b'"' | b'\\' => config.extend([b'\\', *byte]),
                b'\n' => config.extend(br"\n"),
                b'\r' => config.extend(br"\r"),
                _ => config.push(*byte),
            }
        }
        config.push(b'"');
    }
    config.push(b'\n');
}

fn is_plain(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| matches!(byte, b' '..=b'~' | b'\n'))
}

/// The largest body in the configuration, whose lines older versions of curl limit to 100 KiB.
const INLINE_BODY_BYTES_MAX: usize = 32 * 1024;
