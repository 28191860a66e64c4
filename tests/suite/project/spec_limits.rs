//! Checks that `spec/limits.md` matches [`Limits`].

use pico_core::Limits;
use pico_support::table;
use std::time::Duration;

/// The value of a limit in `spec/limits.md`: a count or a duration.
#[derive(PartialEq, Eq, Debug)]
enum Value {
    Count(usize),
    Time(Duration),
}

impl From<usize> for Value {
    fn from(count: usize) -> Self {
        Self::Count(count)
    }
}

impl From<Duration> for Value {
    fn from(time: Duration) -> Self {
        Self::Time(time)
    }
}

/// Lists the name and value of every field of [`Limits`]. A new field causes a compile error until
/// it is added to the macro's arguments.
macro_rules! named {
    ($limits:expr, $($field:ident),+ $(,)?) => {{
        let Limits { $($field),+ } = $limits;
        vec![$((stringify!($field).to_owned(), Value::from($field))),+]
    }};
}

fn coded() -> Vec<(String, Value)> {
    named!(
        Limits::default(),
        head_bytes,
        head_fields,
        chunk_line_bytes,
        outbox_bytes,
        frame_bytes,
        message_bytes,
        streams,
        client_streams,
        window_bytes,
        window_bytes_max,
        tunnel_bytes,
        replay_bytes,
        linger_bytes,
        connections,
        sync_requests,
        pool_idle,
        dials,
        head_timeout,
        response_timeout,
        body_timeout,
        stall_timeout,
        write_timeout,
        silence_timeout,
        tunnel_write_timeout,
        idle_timeout,
        pool_timeout,
        handshake_timeout,
        dial_timeout,
        slow_dial,
        link_timeout,
        consult_timeout,
        avoid_min,
        avoid_max,
        status_timeout,
        status_remote_timeout,
        linger_timeout,
        discard_timeout,
        half_close_timeout,
        heartbeat,
        backoff_min,
        backoff_max,
        backoff_reset,
        leave_delay,
    )
}

fn written() -> Vec<(String, Value)> {
    let page = table::page("limits.md");
    let row = |cells: &Vec<String>| {
        assert_eq!(cells.len(), 5, "a row has five cells: {cells:?}");
        assert!(cells.iter().all(|cell| !cell.is_empty()), "no cell is empty: {cells:?}");
        (cells[0].clone(), value(&cells[1]))
    };
    table::rows(&page, "limit").iter().map(row).collect()
}

fn value(text: &str) -> Value {
    let (number, unit) = text.split_once(' ').unwrap_or((text, ""));
    let count: usize = number.parse().unwrap_or_else(|_| panic!("not a number: {text}"));
    let long = u64::try_from(count).expect("the count fits in a u64");
    match unit {
        "" => Value::Count(count),
        "KiB" => Value::Count(count * 1024),
        "MiB" => Value::Count(count * 1024 * 1024),
        "ms" => Value::Time(Duration::from_millis(long)),
        "s" => Value::Time(Duration::from_secs(long)),
        "min" => Value::Time(Duration::from_secs(long * 60)),
        _ => panic!("unknown unit: {text}"),
    }
}

#[test]
fn default_limits_match_the_spec_table() {
    assert_eq!(written(), coded());
}

#[test]
fn default_limits_are_consistent_with_each_other() {
    let limits = Limits::default();
    assert!(limits.window_bytes <= limits.window_bytes_max);
    assert!(limits.frame_bytes <= limits.message_bytes);
    assert!(limits.message_bytes <= limits.outbox_bytes);
    assert!(limits.backoff_min <= limits.backoff_max);
}
