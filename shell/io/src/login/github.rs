//! GitHub, which issues no ID tokens, so that the identity comes from its REST API.

use super::metadata::Metadata;
use super::requests::{Error, Requests, access_token, parse_secure_url};
use crate::http_client::Url;
use crate::log;
use pico_core::internal::login::Identity;
use serde_json::Value;

/// Returns the metadata of the GitHub instance at `issuer`, which needs no discovery.
pub(super) fn metadata(issuer: &str) -> Result<Metadata, Error> {
    let base = format!("{issuer}/login/oauth");
    Ok(Metadata {
        authorization_url: url(&base, "/authorize")?,
        token_url: url(&base, "/access_token")?,
        accepts_basic_auth: false,
        account_prompt: "select_account",
        callback_issuer: base,
        sends_issuer: false,
        oidc: None,
    })
}

/// Returns the identity of the user to whom the access token in a token response belongs.
pub(super) fn identify(
    requests: &mut Requests<'_>,
    issuer: &str,
    tokens: &Value,
) -> Result<Identity, Error> {
    let api = api_url(issuer);
    let token = access_token(tokens)?;
    let user = requests.get_json(&url(&api, "/user")?, Some(token))?;
    // A username can be changed and then taken by someone else, but the ID is permanent.
    let id = user["id"].as_u64().ok_or_else(|| Error::Invalid("the user has no ID".into()))?;
    let mut is_incomplete = false;
    let mut list = |path| match fetch_all_pages(requests, &format!("{api}{path}"), token) {
        // The app may lack the permission for a list that no entry of `allow` needs.
        Err(Error::Invalid(why)) => {
            log::login::userinfo_unavailable(&why);
            is_incomplete = true;
            Ok(Vec::new())
        }
        result => result,
    };
    // A GitHub App has permissions instead of scopes, and its list is empty.
    let scopes = tokens["scope"].as_str().unwrap_or_default();
    let has_emails =
        scopes.split(',').any(|scope| matches!(scope.trim(), "" | "user" | "user:email"));
    let mut emails = if has_emails { list("/user/emails")? } else { Vec::new() };
    let organizations = list("/user/orgs")?;
    let teams = if organizations.is_empty() { Vec::new() } else { list("/user/teams")? };
    emails.sort_by_key(|email| email["primary"] != true);
    let address = |email: &Value| email["email"].as_str().map(String::from);
    let mut verified = emails.iter().filter(|email| email["verified"] == true).filter_map(address);
    let organization = |object: &Value| object["login"].as_str().map(str::to_ascii_lowercase);
    let team = |object: &Value| {
        Some(format!("{}/{}", organization(&object["organization"])?, object["slug"].as_str()?))
    };
    let groups = organizations.iter().filter_map(organization).chain(teams.iter().filter_map(team));
    Ok(Identity {
        subject: id.to_string(),
        email: verified.next(),
        other_emails: verified.collect(),
        unverified_email: emails.iter().find(|email| email["verified"] != true).and_then(address),
        github_login: user["login"].as_str().map(str::to_ascii_lowercase),
        is_incomplete,
        groups: groups.collect(),
        are_groups_omitted: organizations.len().max(teams.len()) >= PAGES_MAX * PAGE_SIZE,
        ..Identity::default()
    })
}

/// Returns the root of the REST API. Only GitHub Enterprise Server has it on the same host.
fn api_url(issuer: &str) -> String {
    match issuer.strip_prefix("https://") {
        Some(host) if issuer == ISSUER || host.ends_with(".ghe.com") => {
            format!("https://api.{host}")
        }
        Some(_) | None => format!("{issuer}/api/v3"),
    }
}

/// Fetches the pages of a list. It counts them instead of following `Link` headers, so that the
/// token is sent to no other URL.
fn fetch_all_pages(
    requests: &mut Requests<'_>,
    base: &str,
    token: &str,
) -> Result<Vec<Value>, Error> {
    let mut all = Vec::new();
    for page in 1..=PAGES_MAX {
        let url = url(base, &format!("?per_page={PAGE_SIZE}&page={page}"))?;
        let Value::Array(items) = requests.get_json(&url, Some(token))? else {
            return Err(Error::Invalid(format!("{url}: expected a JSON array")));
        };
        let is_last = items.len() < PAGE_SIZE;
        all.extend(items);
        if is_last {
            break;
        }
    }
    Ok(all)
}

fn url(base: &str, rest: &str) -> Result<Url, Error> {
    parse_secure_url(&format!("{base}{rest}")).map_err(Error::Invalid)
}

pub(super) const ISSUER: &str = "https://github.com";
pub(super) const SCOPES: &[&str] = &["user:email", "read:org"];
/// The largest page that GitHub allows.
const PAGE_SIZE: usize = 100;
const PAGES_MAX: usize = 10;
