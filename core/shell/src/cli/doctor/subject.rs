//! The server that `pico doctor` checks.

use crate::auth::token::audience;
use crate::cli::admin_target::AdminTarget;
use crate::cli::local_node::LocalNode;
use crate::cli::token::issue_token;
use crate::config::{Profile, Refusal, Selection};
use crate::run::Failure;
use clap::ArgMatches;
use serde_json::json;
use std::time::Duration;

/// A server, seen from its own machine or through a user's profile.
pub(super) struct Subject {
    /// The URLs, token and CA with which the checks connect.
    pub(super) profile: Profile,
    pub(super) view: View,
}

/// Where the description of a [`Subject`] comes from.
pub(super) enum View {
    Node(Box<LocalNode>),
    /// The profile with this name.
    Profile(String),
}

impl Subject {
    /// Selects what the flags name, or else the local node, or else the current profile.
    pub(super) fn select(matches: &ArgMatches) -> Result<Self, Failure> {
        if let Some(node) = LocalNode::named(matches)? {
            return Self::of_node(node);
        }
        let selection = Selection::of(matches);
        let found = match selection {
            Selection::Current => LocalNode::discover(),
            Selection::Flag(_) | Selection::Variable(_) => Ok(None),
        };
        // The Debian package installs a configuration on every machine, also for agents.
        let is_set_up = |node: &LocalNode| node.public_url().is_some();
        let found = match found {
            Ok(Some(node)) if is_set_up(&node) => return Self::of_node(node),
            other => other,
        };
        if let Some((name, profile)) = selection.load().map_err(Refusal)? {
            return Ok(Self { profile, view: View::Profile(name) });
        }
        Self::of_node(found?.ok_or_else(|| Refusal(NOTHING.into()))?)
    }

    fn of_node(node: LocalNode) -> Result<Self, Failure> {
        let local = || Profile {
            url: node.local_url("upstream", node.server.upstream),
            proxy_url: Some(node.local_url("proxy", node.server.proxy)),
            ..Profile::default()
        };
        let mut profile = node.profile(None).unwrap_or_else(local);
        if profile.public_url.is_none() && [&profile.url, profile.proxy_url()].iter().any(is_https)
        {
            let fix = "set it, so that the name in the certificate is known";
            let path = node.path.display();
            return Err(Refusal(format!("{path} does not set proxy.public-url; {fix}")).into());
        }
        if let Some(key) = node.signing_key("upstream")? {
            let ports = ["upstream", "proxy"].map(audience);
            let claims = json!({ "aud": ports, "endpoints": ["pico-*"] });
            profile.token = Some(issue_token(&key, claims, Duration::from_mins(10))?);
        }
        profile.root_cas = node.private_ca().or_else(|| node.get("acme.root-cas").map(Into::into));
        Ok(Self { profile, view: View::Node(Box::new(node)) })
    }

    pub(super) fn title(&self) -> String {
        match &self.view {
            View::Node(node) => {
                format!("{} (configured in {})", self.profile.url, node.path.display())
            }
            View::Profile(name) => format!("{} (profile {name})", self.profile.url),
        }
    }

    pub(super) fn node(&self) -> Option<&LocalNode> {
        match &self.view {
            View::Node(node) => Some(node),
            View::Profile(_) => None,
        }
    }

    /// Returns the admin port, or `None` for a profile without admin access.
    pub(super) fn admin(&self) -> Result<Option<AdminTarget>, Refusal> {
        match &self.view {
            View::Node(node) => AdminTarget::of_node(node, false).map(Some),
            View::Profile(name) => Ok(AdminTarget::of_profile(name, &self.profile)),
        }
    }

    /// Phrases a fix that only the operator can apply.
    pub(super) fn for_operator(&self, fix: &str) -> String {
        match self.view {
            View::Node(_) => fix.to_owned(),
            View::Profile(_) => format!("ask the operator to {fix}"),
        }
    }
}

fn is_https(url: &&str) -> bool {
    url.starts_with("https://")
}

const NOTHING: &str = "found no pico.yaml here or in /etc/pico, and no profile; pass --config on \
    a server, or run pico login";
