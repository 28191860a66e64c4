//! The server that `pico doctor` checks.

use crate::commands::admin_target::AdminTarget;
use crate::commands::local_node::LocalNode;
use crate::commands::token::issue_token;
use clap::ArgMatches;
use pico_io::auth::token::audience;
use pico_io::config::{Profile, ProfileSelection, Refusal};
use pico_io::log;
use pico_io::parse::config_error::ConfigError;
use pico_io::run::Failure;
use pico_io::transport::tls::ClientTls;
use serde_json::json;
use std::time::Duration;

/// A server, seen from its own machine or through a user's profile.
pub(super) struct TargetServer {
    /// The URLs, token and CA with which the checks connect.
    pub(super) profile: Profile,
    pub(super) source: TargetSource,
    /// The profile's CA, and the client certificate from the command line.
    pub(super) tls: ClientTls,
}

/// Where the description of a [`TargetServer`] comes from.
pub(super) enum TargetSource {
    Node(Box<LocalNode>),
    /// The profile with this name.
    Profile(String),
}

impl TargetServer {
    /// Selects what the flags name, or else the local node, or else the current profile.
    pub(super) fn select(matches: &ArgMatches) -> Result<Self, Failure> {
        if let Some(node) = LocalNode::from_config_flag(matches)? {
            return Self::of_node(node);
        }
        let selection = ProfileSelection::from_matches(matches);
        let found = match selection {
            ProfileSelection::Current => LocalNode::discover(),
            ProfileSelection::Flag(_) | ProfileSelection::Variable(_) => Ok(None),
        };
        // The Debian package installs a configuration on every machine, also for agents.
        let is_set_up = |node: &LocalNode| node.public_url().is_some();
        let found = match found {
            Ok(Some(node)) if is_set_up(&node) => match node.signing_key("upstream") {
                // Other users of the server's machine can read its configuration, but not its key.
                Err(why) if !pico_io::config::has_server_file() => Err(why),
                Ok(_) | Err(_) => return Self::of_node(node),
            },
            Err(invalid) if pico_io::config::has_server_file() => return Err(invalid.into()),
            other => other,
        };
        if let Some((name, profile)) = selection.load().map_err(Refusal)? {
            if let Err(Refusal(why)) = &found {
                log::write_stderr(&format!(
                    "warning: checking a profile, because the server's configuration on this \
                     machine cannot be used:\n{why}"
                ));
            }
            return Ok(Self {
                profile,
                source: TargetSource::Profile(name),
                tls: ClientTls::default(),
            });
        }
        let found = found?.map_or_else(LocalNode::of_service, |node| Ok(Some(node)));
        Self::of_node(found?.ok_or_else(|| Refusal(NO_CONFIGURATION.into()))?)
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
            let path = node.config_path.display();
            return Err(Refusal(format!("{path} does not set proxy.public-url; {fix}")).into());
        }
        if let Some(key) = node.signing_key("upstream")? {
            let ports = ["upstream", "proxy"].map(audience);
            let claims = json!({ "aud": ports, "endpoints": ["pico-*"] });
            profile.token = Some(issue_token(&key, claims, Duration::from_mins(10))?);
        }
        profile.root_cas =
            node.private_ca().or_else(|| node.config_value("acme.root-cas").map(Into::into));
        Ok(Self { profile, source: TargetSource::Node(Box::new(node)), tls: ClientTls::default() })
    }

    /// Sets the TLS settings, and checks the files of the client certificate.
    pub(super) fn with_tls(mut self, matches: &ArgMatches) -> Result<Self, Refusal> {
        let file = |flag| matches.get_one::<String>(flag).filter(|path| !path.is_empty());
        [self.tls.cert, self.tls.key] = CLIENT_CERT_ARGS.map(|flag| file(flag).map(Into::into));
        self.tls.root_cas.clone_from(&self.profile.root_cas);
        if self.tls.cert.is_some() || self.tls.key.is_some() {
            self.tls.open().map_err(|all| Refusal(ConfigError::join(all, "--tls.", "\n")))?;
        }
        Ok(self)
    }

    pub(super) fn title(&self) -> String {
        match &self.source {
            TargetSource::Node(node) => {
                format!("{} (configured in {})", self.profile.url, node.config_path.display())
            }
            TargetSource::Profile(name) => format!("{} (profile {name})", self.profile.url),
        }
    }

    pub(super) fn node(&self) -> Option<&LocalNode> {
        match &self.source {
            TargetSource::Node(node) => Some(node),
            TargetSource::Profile(_) => None,
        }
    }

    /// Returns the admin port, or `None` for a profile without admin access.
    pub(super) fn admin_target(&self) -> Result<Option<AdminTarget>, Refusal> {
        let mut target = match &self.source {
            TargetSource::Node(node) => Some(AdminTarget::of_node(node, false)?),
            TargetSource::Profile(name) => AdminTarget::of_profile(name, &self.profile),
        };
        if let Some(AdminTarget { tls, .. }) = &mut target {
            tls.cert.clone_from(&self.tls.cert);
            tls.key.clone_from(&self.tls.key);
        }
        Ok(target)
    }

    /// Returns the tenant API, if the profile has a credential that can use it.
    pub(super) fn tenant_target(&self) -> Option<AdminTarget> {
        let TargetSource::Profile(name) = &self.source else { return None };
        Some(AdminTarget { tls: self.tls.clone(), ..AdminTarget::of_tenant(name, &self.profile)? })
    }

    /// Returns the fix for a connection to `port` that broke without an explanation, as it does
    /// when a load balancer and a node disagree about the PROXY protocol. `other` is the
    /// alternative.
    pub(super) fn connection_fix(&self, port: u16, other: &str) -> String {
        let Some(LocalNode { server, .. }) = self.node() else {
            return self.operator_fix(&format!(
                "{other}, and to compare the PROXY protocol settings of the nodes and any load \
                 balancer"
            ));
        };
        let (key, is_enabled) = if port == server.upstream.port() {
            ("upstream.proxy-protocol", server.proxy_protocol.upstream)
        } else {
            ("proxy.proxy-protocol", server.proxy_protocol.proxy)
        };
        if is_enabled {
            return format!(
                "{key} is true, so check that the load balancer sends the PROXY protocol and that \
                 proxy.layer4-proxies has its address; the node logs the peer in \"connection \
                 rejected\""
            );
        }
        format!(
            "if a load balancer sends the PROXY protocol (send-proxy in HAProxy), set {key} and \
             proxy.layer4-proxies; otherwise {other}"
        )
    }

    /// Phrases a fix that only the operator can apply.
    pub(super) fn operator_fix(&self, fix: &str) -> String {
        match self.source {
            TargetSource::Node(_) => fix.to_owned(),
            TargetSource::Profile(_) => format!("ask the operator to {fix}"),
        }
    }
}

fn is_https(url: &&str) -> bool {
    url.starts_with("https://")
}

/// The flags for the client certificate and its key.
pub(super) const CLIENT_CERT_ARGS: [&str; 2] = ["tls.cert", "tls.key"];
const NO_CONFIGURATION: &str = "found no pico.yaml here or in /etc/pico, and no profile; pass \
    --config on a server, or run pico login";
