//! An endpoint with a hashed password, and the simulated thread that computes its hashes.

use data_encoding::BASE64;
use pico_core::auth::EndpointPattern;
use pico_core::endpoints::{Authentication, PasswordCheck, Rule, Users};
use pico_core::internal::passwords::{PasswordResult, add_user};

/// The entry of the user `ann`, whose password is `password`.
pub const ANN: &str = "ann:$apr1$H6uskkkW$LyEjAbLzPSldSIGrphZ///";

/// Returns a rule that admits only the user in `entry` to the endpoints that match `pattern`.
pub fn rule(pattern: &str, entry: &str) -> Rule {
    let mut users = Users::default();
    add_user(&mut users, entry).expect("a valid entry");
    Rule::new(
        EndpointPattern::parse(pattern).expect("a valid pattern"),
        Authentication::Basic(users),
    )
}

/// Returns the `Authorization` value for `user:password`.
pub fn basic(credentials: &str) -> String {
    format!("Basic {}", BASE64.encode(credentials.as_bytes()))
}

/// Answers a check against the hash in [`ANN`].
pub fn answer(check: &PasswordCheck) -> PasswordResult {
    check.result(*check.password == *b"password")
}

/// Returns one of several `Authorization` values, half of which are correct.
pub(super) fn some_login(which: u64) -> String {
    basic(match which % 4 {
        0 | 1 => "ann:password",
        2 => "ann:wrong",
        _ => "eve:password",
    })
}
