//! The parts of the support for Windows and macOS that can run on every system. `.ci/full windows`
//! tests the Windows build itself.

use pico_cli::inspector::powershell_command;
use pico_io::parse::file_name::is_windows_device;
use pico_io::sys::shell::Shell;
use pico_io::sys::signal_probe::is_signal_ignored;
use pico_io::transport::system_proxy::SystemProxy;
use std::env;
use std::process::Command;

#[test]
fn words_are_quoted_for_each_shell() {
    for (word, posix, powershell) in [
        ("certs/ca.pem", "certs/ca.pem", "certs/ca.pem"),
        (r"C:\pico\ca.pem", r"'C:\pico\ca.pem'", r"C:\pico\ca.pem"),
        (r"C:\Program Files\a", r"'C:\Program Files\a'", r#""C:\Program Files\a""#),
        (r"C:\a b\", r"'C:\a b\'", r"'C:\a b\'"),
        ("o'neil", r"'o'\''neil'", r#""o'neil""#),
        ("a,b", "a,b", r#""a,b""#),
        ("@all", "@all", r#""@all""#),
        ("$a's", r"'$a'\''s'", "'$a''s'"),
        ("`’; x", "'`’; x'", "'`’’; x'"),
        ("”; x", "'”; x'", "'”; x'"),
    ] {
        assert_eq!(Shell::Posix.quote(word), posix);
        assert_eq!(Shell::PowerShell.quote(word), powershell);
    }
}

#[test]
fn device_names_are_recognized_with_any_case_and_extension() {
    for name in ["con", "NUL", "nul.json", "aux.example.com", "Com1", "lpt9.pem", "prn .txt"] {
        assert!(is_windows_device(name), "{name}");
    }
    for name in ["console", "com", "com10", "con@example.com", "a.nul", ""] {
        assert!(!is_windows_device(name), "{name}");
    }
}

fn address(proxy: Option<SystemProxy>, host: &str) -> Option<String> {
    proxy?.address_for(host, 443).map(str::to_owned)
}

#[test]
fn windows_settings_select_the_proxy_for_https() {
    for (servers, expected) in [
        ("proxy:3128", Some("proxy:3128")),
        ("http://proxy:3128", Some("http://proxy:3128")),
        ("http=a:80;HTTPS=b:81;socks=c:82", Some("b:81")),
        ("http=a:80 b:81", Some("b:81")),
        ("http=a:80;socks=c:82", None),
        ("https=", None),
        ("", None),
    ] {
        let found = address(SystemProxy::from_windows(servers, ""), "example.com");
        assert_eq!(found.as_deref(), expected, "{servers}");
    }
}

#[test]
fn exceptions_bypass_the_system_proxy() {
    for (exceptions, host, is_direct) in [
        ("a.test; Example.com", "example.COM.", true),
        ("example.com", "pico.example.com", false),
        ("*.example.com", "a.b.example.com", true),
        ("*.example.com", "example.com", false),
        ("*.example.com", "a.example.com.other.test", false),
        (".example.com", "pico.example.com", true),
        ("*pico*.test", "a.pico-1.test", true),
        ("ab*ba", "aba", false),
        ("10.*", "10.1.2.3", true),
        ("10.*", "110.1.2.3", false),
        ("192.168.*.*", "192.168.0.7", true),
        ("169.254/16", "169.254.0.7", true),
        ("10/8", "192.0.2.7", false),
        ("[2001:db8::7]", "2001:db8::7", true),
        ("https://example.com", "example.com", true),
        ("http://example.com", "example.com", false),
        ("example.com:443", "example.com", true),
        ("example.com:8443", "example.com", false),
        ("<local>", "intranet", true),
        ("<local>", "example.com", false),
        ("<local>", "2001:db8::7", false),
        ("<-loopback>;;", "example.com", false),
        ("*", "example.com", true),
    ] {
        let found = address(SystemProxy::from_windows("proxy:80", exceptions), host);
        assert_eq!(found.is_none(), is_direct, "{host} by {exceptions}");
    }
}

#[test]
fn winhttp_settings_apply_only_if_complete_and_enabled() {
    let mut value = *b"\x28\0\0\0\0\0\0\0\x03\0\0\0\x08\0\0\0proxy:80\x07\0\0\0<local>";
    let found = |value: &[u8], host| address(SystemProxy::from_winhttp(value), host);
    assert_eq!(found(&value, "example.com").as_deref(), Some("proxy:80"));
    assert_eq!(found(&value, "intranet"), None);
    for length in 0..value.len() {
        assert_eq!(found(&value[..length], "example.com"), None, "{length}");
    }
    value[8] = 1;
    assert_eq!(found(&value, "example.com"), None);
}

#[test]
fn macos_settings_of_single_interfaces_are_ignored() {
    let text = "<dictionary> {
  ExceptionsList : <array> {
    0 : *.local
    1 : 10.7/16
  }
  ExcludeSimpleHostnames : 1
  HTTPSEnable : 1
  HTTPSPort : 3128
  HTTPSProxy : proxy.test
  __SCOPED__ : <dictionary> {
    en0 : <dictionary> {
      ExceptionsList : <array> {
        0 : example.com
      }
      HTTPSEnable : 1
      HTTPSProxy : other.test
    }
  }
}
";
    let found = |text: &str, host| address(SystemProxy::from_scutil(text), host);
    assert_eq!(found(text, "example.com").as_deref(), Some("proxy.test:3128"));
    for host in ["printer.local", "10.7.0.1", "intranet"] {
        assert_eq!(found(text, host), None, "{host}");
    }
    assert_eq!(found(&text.replacen("HTTPSEnable : 1", "HTTPSEnable : 0", 1), "example.com"), None);
    assert_eq!(found("", "example.com"), None);
}

#[test]
fn request_text_cannot_end_the_powershell_string() {
    let options = [("--url", Some(b"http://a/$x".to_vec())), ("--compressed", None)];
    let expected = r#"@'
--url "http://a/$x"
--compressed
--data-raw "{\"a\\\"}\n'@; exit"
'@ | curl.exe --config -"#;
    assert_eq!(powershell_command(&options, b"{\"a\\\"}\n'@; exit"), expected);
}

#[test]
fn powershell_receives_other_bytes_than_ascii_as_base64() {
    let command = powershell_command(&[("-H", Some("a: ’\x1b".into()))], b"\0\xff");
    assert!(command.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\n')), "{command}");
    let run = r#"curl.exe --config $config --url $env:PICO_URL --data-binary "@$body"; Remove"#;
    assert!(command.contains("FromBase64String('AP8=')") && command.contains(run), "{command}");
}

#[test]
fn an_inherited_ignored_signal_is_detected() {
    const NAME: &str = "platforms::an_inherited_ignored_signal_is_detected";
    const SIGALRM: i32 = 14;
    let is_child = env::var_os("PICO_TEST_IGNORES_ALARM").is_some();
    assert_eq!(is_signal_ignored(SIGALRM), is_child);
    if !is_child {
        let mut child = Command::new("sh");
        child.args(["-c", r#"trap '' ALRM; exec "$@""#, "sh"]);
        child.arg(env::current_exe().expect("the test has a path")).args(["--exact", NAME]);
        let output = child.env("PICO_TEST_IGNORES_ALARM", "1").output().expect("sh starts");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && text.contains("1 passed"), "{text}");
    }
}
