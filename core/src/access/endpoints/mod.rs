//! Per-endpoint access rules and custom domains on the proxy port (`spec/access.md`).

pub(crate) mod admitted;
pub(crate) mod audience;
pub(crate) mod digest;
pub(crate) mod effective;
pub(crate) mod forwarded;
pub(crate) mod hashes;
pub(crate) mod index;
pub(crate) mod keys;
pub(crate) mod networks;
pub(crate) mod passwords;
mod paths;
pub(crate) mod prefix;
pub(crate) mod preflight;
pub(crate) mod protected_paths;
pub(crate) mod public_paths;
pub(crate) mod rule;
pub(crate) mod rules;
pub(crate) mod sanitize;
pub(crate) mod summary;
pub(crate) mod users;
pub(crate) mod values;

#[doc(inline)]
pub use super::auth::EndpointPattern;
pub(crate) use effective::{EffectiveRule, Violation};
pub use networks::NetworkSet;
pub use passwords::PasswordCheck;
pub use paths::{PathPattern, PathSet};
pub(crate) use paths::{normalize as normalize_path, path_of, percent_decode_fully};
pub use rule::{Authentication, Rule};
pub(crate) use rule::{RuleRejection, basic_challenge};
pub use rules::Rules;
pub use users::Users;
pub(crate) use users::{Lookup, basic_credentials, find_password, look_up};
