//! The server that `pico doctor` checks.

use crate::commands::admin_target::AdminTarget;
use crate::commands::invite_format::Invite;
use crate::commands::local_node::LocalNode;
use crate::commands::token::issue_token;
use crate::commands::token_variable;
use clap::ArgMatches;
use pico_io::auth::token::audience;
use pico_io::config::{Profile, ProfileSelection, Refusal};
use pico_io::log;
use pico_io::parse::config_error::ConfigError;
use pico_io::parse::secret;
use pico_io::run::Failure;
use pico_io::transport::tls::{ClientTls, SuppliedTls};
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

/// A server, seen from its own machine or through a user's profile.
pub(super) struct TargetServer {
    /// The URLs, token and CA with which the checks connect.
    pub(super) profile: Profile,
    pub(super) source: TargetSource,
    /// The profile's CA, and the client certificate from the command line.
    pub(super) tls: ClientTls,
    /// The CAs of an invite.
    pub(super) supplied_tls: SuppliedTls,
}

/// Where the description of a [`TargetServer`] comes from.
pub(super) enum TargetSource {
    Node(Box<LocalNode>),
    /// The profile with this name.
    Profile(String),
    /// A URL or an invite from the command line or the environment, with the source of the token.
    Given(&'static str),
}

impl TargetServer {
    /// Selects what the flags name, or else the local node, or else the current profile.
    pub(super) fn select(matches: &ArgMatches) -> Result<Self, Failure> {
        if let Some(node) = LocalNode::from_config_flag(matches)? {
            return Self::of_node(node);
        }
        let selection = ProfileSelection::from_matches(matches);
        if !matches!(selection, ProfileSelection::Flag(_))
            && let Some(given) = Self::of_given_token(matches).map_err(Refusal)?
        {
            return Ok(given);
        }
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
            return Ok(Self::new(profile, TargetSource::Profile(name)));
        }
        let found = found?.map_or_else(LocalNode::of_service, |node| Ok(Some(node)));
        Self::of_node(found?.ok_or_else(|| Refusal(NO_CONFIGURATION.into()))?)
    }

    fn new(profile: Profile, source: TargetSource) -> Self {
        Self { profile, source, tls: ClientTls::default(), supplied_tls: SuppliedTls::default() }
    }

    /// Returns the server that `--url` or an invite names, without any token of a profile.
    fn of_given_token(matches: &ArgMatches) -> Result<Option<Self>, String> {
        let url = matches.get_one::<String>(URL_ARG).map(String::as_str);
        let (invite, source) = if let Some(file) = matches.get_one::<PathBuf>(TOKEN_FILE_ARG) {
            let text = secret::read_line_or_invite("--token-file", file)?;
            let invite = token_variable::parse(&text, url);
            (Some(invite.map_err(|why| format!("--token-file: {why}"))?), "--token-file")
        } else if url.is_some() {
            let invite = token_variable::read(url);
            let name = token_variable::NAME;
            (invite.map_err(|why| format!("{name}: {why}"))?, name)
        } else {
            (token_variable::read_or_warn(None), token_variable::NAME)
        };
        let without_token = |url: &str| Invite {
            profile: Profile { url: url.into(), ..Profile::default() },
            root_cas: Vec::new(),
        };
        Ok(invite.or_else(|| url.map(without_token)).map(|invite| Self {
            supplied_tls: invite.supplied_tls(),
            ..Self::new(invite.profile, TargetSource::Given(source))
        }))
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
        Ok(Self::new(profile, TargetSource::Node(Box::new(node))))
    }

    /// Sets the TLS settings, and checks the files that the flags name.
    pub(super) fn with_tls(mut self, matches: &ArgMatches) -> Result<Self, Refusal> {
        let file = |flag| matches.get_one::<String>(flag).filter(|path| !path.is_empty());
        let [cert, key, root_cas] = TLS_ARGS.map(|flag| file(flag).map(PathBuf::from));
        let has_files = cert.is_some() || key.is_some() || root_cas.is_some();
        self.profile.root_cas = root_cas.or(self.profile.root_cas);
        self.tls = ClientTls { cert, key, root_cas: self.profile.root_cas.clone(), ..self.tls };
        if has_files {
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
            TargetSource::Given(_) if self.profile.token.is_none() => {
                format!("{} (without a token)", self.profile.url)
            }
            TargetSource::Given(source) => format!("{} (token from {source})", self.profile.url),
        }
    }

    pub(super) fn node(&self) -> Option<&LocalNode> {
        match &self.source {
            TargetSource::Node(node) => Some(node),
            TargetSource::Profile(_) | TargetSource::Given(_) => None,
        }
    }

    /// Returns the admin port, or `None` for a profile without admin access.
    pub(super) fn admin_target(&self) -> Result<Option<AdminTarget>, Refusal> {
        let mut target = match &self.source {
            TargetSource::Node(node) => Some(AdminTarget::of_node(node, false)?),
            TargetSource::Profile(name) => AdminTarget::of_profile(name, &self.profile),
            TargetSource::Given(source) => {
                AdminTarget::of_profile(&format!("from {source}"), &self.profile)
            }
        };
        if let Some(AdminTarget { tls, supplied_tls, .. }) = &mut target {
            supplied_tls.clone_from(&self.supplied_tls);
            tls.cert.clone_from(&self.tls.cert);
            tls.key.clone_from(&self.tls.key);
        }
        Ok(target)
    }

    /// Returns the tenant API, if the profile has a credential that can use it.
    pub(super) fn tenant_target(&self) -> Option<AdminTarget> {
        let name = match &self.source {
            TargetSource::Node(_) => return None,
            TargetSource::Profile(name) => name.as_str(),
            TargetSource::Given(source) => source,
        };
        Some(AdminTarget {
            tls: self.tls.clone(),
            supplied_tls: self.supplied_tls.clone(),
            ..AdminTarget::of_tenant(name, &self.profile)?
        })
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
            TargetSource::Profile(_) | TargetSource::Given(_) => {
                format!("ask the operator to {fix}")
            }
        }
    }
}

fn is_https(url: &&str) -> bool {
    url.starts_with("https://")
}

/// The flags for the client certificate, its key and the server's CA.
pub(super) const TLS_ARGS: [&str; 3] = ["tls.cert", "tls.key", "tls.root-cas"];
pub(super) const URL_ARG: &str = "url";
pub(super) const TOKEN_FILE_ARG: &str = "token-file";
const NO_CONFIGURATION: &str = "found no pico.yaml here or in /etc/pico, and no profile; pass \
    --config on a server, pass --url, or run pico login";
