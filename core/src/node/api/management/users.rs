//! The fields of a request that set a rule's users.

use super::{Body, Error};
use crate::access::endpoints::sanitize::{clean, clean_user};
use crate::access::endpoints::users::stored_password;
use crate::basics::prelude::*;
use serde::Deserialize;

/// The hash of each user's password.
type Users = BTreeMap<String, String>;

/// The forms of a field with users.
#[derive(Deserialize)]
#[serde(untagged)]
enum UsersInput {
    /// Null removes a user.
    Map(BTreeMap<String, Option<String>>),
    /// An item is `NAME:PASSWORD`, or only the name of a user who keeps the current password.
    List(Vec<String>),
}

/// Takes `users` and `add-users`. Returns the new users if either is present, and the names
/// that the request removes by omitting them.
pub(super) fn take(
    body: &mut Body,
    current: &Users,
    is_patch: bool,
) -> Result<(Option<Users>, Vec<String>), Error> {
    let given: Option<UsersInput> = body.take("users", EXPECTED_FORMAT)?;
    let removes = matches!(&given, Some(UsersInput::Map(all)) if all.values().any(Option::is_none));
    let start = || if is_patch && removes { current.clone() } else { Users::new() };
    let users = given.map(|input| apply(start(), input, current)).transpose();
    let mut users = users.map_err(|why| Error::invalid("users", why))?;
    if is_patch && let Some(added) = body.take("add-users", EXPECTED_FORMAT)? {
        let all = apply(users.unwrap_or_default(), added, current);
        users = Some(all.map_err(|why| Error::invalid("add-users", why))?);
    }
    let is_omitted = |name: &&String| users.as_ref().is_some_and(|all| !all.contains_key(*name));
    let omitted = current.keys().filter(|_| !removes).filter(is_omitted).cloned().collect();
    Ok((users, omitted))
}

/// Applies a field to `users`. No error quotes the input, which can be a password.
fn apply(mut users: Users, given: UsersInput, current: &Users) -> Result<Users, String> {
    let mut lines = Vec::new();
    match given {
        UsersInput::Map(all) => {
            for (name, password) in all {
                if name.contains(':') {
                    return Err("a name cannot contain a colon".into());
                } else if let Some(password) = password {
                    lines.push(format!("{}:{password}", clean(&name)));
                } else if users.remove(&name).is_none() {
                    return Err(NO_SUCH_USER_MESSAGE.into());
                }
            }
        }
        UsersInput::List(all) => {
            let line = |text: String| if text.contains(':') { clean_user(&text) } else { text };
            lines.extend(all.into_iter().map(line));
        }
    }
    let mut listed = Users::new();
    for line in &lines {
        let (name, hash) = match line.split_once(':') {
            _ if line.contains(char::is_control) => Err("expected no control characters")?,
            Some(("", _) | (_, "" | "{PLAIN}")) => Err("expected both a name and a password")?,
            Some((name, password)) => {
                (name, stored_password(name, password).map_err(|why| format!("{why}"))?)
            }
            None => {
                let hash = current.get(line).cloned();
                (line.as_str(), hash.ok_or("expected NAME:PASSWORD for a new user")?)
            }
        };
        if listed.insert(String::from(name), hash).is_some() {
            return Err("a name is listed twice".into());
        }
    }
    users.extend(listed);
    Ok(users)
}

const EXPECTED_FORMAT: &str = r#"{"NAME": "PASSWORD"} or ["NAME:PASSWORD"]"#;
/// A misspelled name must not look like a successful removal.
const NO_SUCH_USER_MESSAGE: &str =
    "null removes a user in a PATCH, but this user is misspelled or was already removed";
