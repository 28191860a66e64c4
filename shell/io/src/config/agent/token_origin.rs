//! Finds an agent's latest token, which can change while the agent runs.

use super::{Agent, read_token};
use crate::auth::token::unverified_subject;
use crate::config::{ProfileInUse, Profiles};
use crate::parse::channel::Channel;
use std::path::PathBuf;

/// Where an agent's token comes from. It has no `Debug`, because the token is secret.
#[derive(Clone)]
pub struct TokenOrigin {
    initial: Option<String>,
    file: Option<PathBuf>,
    login: Option<SavedLogin>,
    channel: Channel,
}

/// The profile that has supplied the token of an agent or a forwarder.
#[derive(Clone, Debug)]
pub(crate) struct SavedLogin {
    pub(crate) profile: String,
    url: String,
    /// Whether `url` is the profile's URL for clients, and not that for agents.
    is_proxy_url: bool,
    user: Option<String>,
}

/// What a profile now has for an agent that started with it.
pub(crate) enum Renewal {
    /// A token of the same user for the same server.
    SameUser(String),
    /// A token that the agent must not use: it could reach another server, or move the endpoint to
    /// another user.
    Foreign(String),
}

impl Agent {
    /// Returns the origin of the agent's token.
    pub fn token_origin(&self) -> TokenOrigin {
        TokenOrigin {
            initial: self.token().map(String::from),
            file: self.token_file.clone(),
            login: self.saved_login.clone(),
            channel: self.channel(),
        }
    }
}

impl TokenOrigin {
    /// Returns the token in the token file or in the renewed login, or else the initial one.
    pub fn latest(&self) -> Option<String> {
        // A pipe can be read only once.
        let file = self.file.as_ref().filter(|file| file.is_file());
        let renewed = || match self.login.as_ref()?.read()? {
            Renewal::SameUser(token) => Some(token),
            Renewal::Foreign(_) => None,
        };
        let from_file = file.and_then(|file| read_token(file, self.channel).ok());
        from_file.or_else(renewed).or(self.initial.clone())
    }
}

impl SavedLogin {
    pub(super) fn new(profile: &str, url: &str, token: &str) -> Self {
        let user = unverified_subject(token);
        Self { profile: profile.into(), url: url.into(), is_proxy_url: false, user }
    }

    /// Returns the login of a forwarder, which connects to the proxy port.
    pub(in crate::config) fn for_forwarder(profile: &ProfileInUse, token: &str) -> Self {
        Self { is_proxy_url: true, ..Self::new(&profile.name, &profile.proxy_url, token) }
    }

    /// Reads the profile again. Returns `None` if it is missing, is damaged or has no token.
    pub(crate) fn read(&self) -> Option<Renewal> {
        let profile = Profiles::for_current_user().ok()?.load(&self.profile).ok()?;
        let url = if self.is_proxy_url { profile.proxy_url() } else { profile.url.as_str() };
        let is_protected = Channel::of_url(url).check(profile.requires_tls()).is_ok();
        let is_same_server = url == self.url && is_protected;
        let token = profile.token?;
        let is_same =
            is_same_server && self.user.is_some() && unverified_subject(&token) == self.user;
        Some(if is_same { Renewal::SameUser(token) } else { Renewal::Foreign(token) })
    }
}
