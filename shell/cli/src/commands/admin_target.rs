//! Determines which admin port a command calls, and with which token (`spec/profiles.md`).

use super::invite_format::Invite;
use super::local_node::{self, LocalNode};
use super::token::issue_token;
use super::token_variable::{self, PROFILE_NAME, is_same_server};
use clap::{Arg, ArgMatches};
use pico_core::gossip::Key;
use pico_core::internal::management::is_credential;
use pico_io::auth::has_audience;
use pico_io::auth::token::{self, ADMIN};
use pico_io::config::{Profile, ProfileSelection, Refusal, has_server_file};
use pico_io::log;
use pico_io::parse::address::{format_host_port, split_url};
use pico_io::parse::channel::Channel;
use pico_io::transport::tls::{ClientTls, SuppliedTls};
use serde_json::json;
use std::env;
use std::io;
use std::time::Duration;

/// An admin port, and the defaults for connecting to it.
pub(super) struct AdminTarget {
    pub(super) url: String,
    pub(super) credentials: Credentials,
    /// The TLS settings that apply unless flags override them.
    pub(super) tls: ClientTls,
    /// The CAs of an invite.
    pub(super) supplied_tls: SuppliedTls,
    pub(super) source: UrlSource,
}

/// Where the URL of an [`AdminTarget`] comes from.
pub(super) enum UrlSource {
    /// A flag or a variable, or the default.
    FlagOrDefault,
    /// The default, because the local configuration file is invalid.
    DefaultAfterInvalidConfig,
    /// A configuration file, as this text describes it.
    Discovered(String),
    /// The admin URL of the selected profile, which is attached.
    AdminProfile(String, Box<Profile>),
    /// The default, because the selected profile, which is attached, has no admin URL.
    ProfileWithoutAdmin(String, Box<Profile>),
    /// The tenant API of the selected profile, which is attached.
    TenantProfile(String, Box<Profile>),
    /// The tenant API of the server to which an agent connects.
    AgentServer,
}

/// How a command authenticates to the admin port.
pub(super) enum Credentials {
    None,
    Token(String),
    /// The admin token of the profile with this name.
    Profile {
        name: String,
        token: String,
        requires_tls: bool,
    },
    /// A tenant's credential, from a profile.
    Tenant(String),
    /// The node's signing key. Each request gets a new short-lived token.
    SigningKey(Key),
}

/// Returns the flags that select an admin port without naming its URL.
pub(super) fn arguments() -> [Arg; 2] {
    let config = local_node::config_flag().conflicts_with(ProfileSelection::FLAG);
    [config, ProfileSelection::argument()].map(|flag| flag.hide_short_help(true))
}

impl AdminTarget {
    /// Selects the admin port. `url` is the value of the flag or variable, and `has_token` is true
    /// if the user supplies a token.
    pub(super) fn select(
        matches: &ArgMatches,
        url: Option<&str>,
        has_token: bool,
    ) -> Result<Self, Refusal> {
        let selection = ProfileSelection::from_matches(matches);
        let is_explicit = matches!(selection, ProfileSelection::Flag(_));
        let named = LocalNode::from_config_flag(matches)?;
        if let Some(url) = url {
            if is_explicit {
                return Err(Refusal("--profile: conflicts with the admin URL; remove one".into()));
            }
            if named.is_none()
                && !has_token
                && let Some(target) = Self::of_variable(Some(url))
            {
                return Ok(target);
            }
            let target = named.map(|node| Self::of_node(&node, has_token)).transpose()?;
            return Ok(Self {
                url: url.into(),
                source: UrlSource::FlagOrDefault,
                ..target.unwrap_or_default()
            });
        }
        if let Some(node) = named {
            return Ok(Self {
                source: UrlSource::FlagOrDefault,
                ..Self::of_node(&node, has_token)?
            });
        }
        let profile = selection.load().map_err(Refusal)?;
        if let Some(target) =
            profile.as_ref().and_then(|(name, profile)| Self::of_profile(name, profile))
        {
            return Ok(target);
        }
        let is_usable = |node: &LocalNode| {
            node.is_admin_port_local() && node.config_value("admin.auth.keys-file").is_some()
        };
        let tenant = profile.as_ref().and_then(|(name, profile)| Self::of_tenant(name, profile));
        let mut default_source = UrlSource::FlagOrDefault;
        let mut without_keys = None;
        if !is_explicit && !has_token {
            match LocalNode::discover() {
                Ok(Some(node)) if is_usable(&node) => match Self::of_node(&node, false) {
                    // Other users of the server's machine can read its configuration, but not its
                    // key.
                    Err(why) if tenant.is_some() => warn_if_config_ignored(&why),
                    result => return result,
                },
                Err(why) if has_server_file() => {
                    warn_if_config_ignored(&why);
                    default_source = UrlSource::DefaultAfterInvalidConfig;
                }
                Ok(node) => without_keys = node,
                Err(_) => {}
            }
        }
        if let Some(target) = tenant.filter(|_| !has_token) {
            return Ok(target);
        }
        if !is_explicit
            && !has_token
            && let Some(node) = LocalNode::of_service().ok().flatten().filter(is_usable)
        {
            return Self::of_node(&node, false);
        }
        // The file can be that of a container, whose admin port is mapped to the default one.
        if profile.is_none()
            && let Some(node) = without_keys.filter(LocalNode::is_admin_port_open)
        {
            return Self::of_node(&node, false);
        }
        if !is_explicit
            && !has_token
            && let Some(target) = Self::of_variable(None)
        {
            return Ok(target);
        }
        let user = |(name, profile)| UrlSource::ProfileWithoutAdmin(name, Box::new(profile));
        Ok(Self { source: profile.map_or(default_source, user), ..Self::default() })
    }

    /// Returns the admin port of the node on this machine. Reads its signing key unless the user
    /// supplies a token.
    pub(super) fn of_node(node: &LocalNode, has_token: bool) -> Result<Self, Refusal> {
        let key = if has_token { None } else { node.signing_key(ADMIN)? };
        Ok(Self {
            url: node.local_url(ADMIN, node.server.admin),
            credentials: key.map_or(Credentials::None, Credentials::SigningKey),
            supplied_tls: SuppliedTls::default(),
            tls: ClientTls {
                root_cas: node.private_ca(),
                server_name: node.domain(),
                ..ClientTls::default()
            },
            source: UrlSource::Discovered(format!(
                "the node configured in {}",
                node.config_path.display()
            )),
        })
    }

    /// Returns the admin port of a profile, if it has one.
    pub(super) fn of_profile(name: &str, profile: &Profile) -> Option<Self> {
        let url = profile.admin_url.clone()?;
        let requires_tls = profile.requires_tls();
        let credentials = |token| Credentials::Profile { name: name.into(), token, requires_tls };
        Some(Self {
            credentials: profile.admin_token.clone().map_or(Credentials::None, credentials),
            tls: ClientTls { root_cas: profile.root_cas.clone(), ..ClientTls::default() },
            supplied_tls: SuppliedTls::default(),
            source: UrlSource::AdminProfile(name.into(), Box::new(profile.clone())),
            url,
        })
    }

    /// Returns the tenant API of a profile whose token is a credential that can use the API.
    pub(super) fn of_tenant(name: &str, profile: &Profile) -> Option<Self> {
        let token = profile.token.clone().filter(|token| is_credential(token.as_bytes()))?;
        token::unverified_claims(&token)
            .filter(|claims| token::credential_scope(claims) != "connect")?;
        Some(Self {
            url: profile.tenant_api()?,
            credentials: Credentials::Tenant(token),
            tls: ClientTls { root_cas: profile.root_cas.clone(), ..ClientTls::default() },
            supplied_tls: SuppliedTls::default(),
            source: UrlSource::TenantProfile(name.into(), Box::new(profile.clone())),
        })
    }

    /// Returns the tenant API that a profile with admin access can use instead of its admin port.
    pub(super) fn self_service(&self) -> Option<Self> {
        let UrlSource::AdminProfile(name, profile) = &self.source else { return None };
        Some(Self { supplied_tls: self.supplied_tls.clone(), ..Self::of_tenant(name, profile)? })
    }

    /// Returns the API at which `PICO_TOKEN` is valid, or warns if there is none.
    fn of_variable(url: Option<&str>) -> Option<Self> {
        let invite = token_variable::read_or_warn(url)?;
        let Some(target) = Self::of_invite(&invite, url) else {
            token_variable::warn_unused("expected an admin token, or the scope read or manage");
            return None;
        };
        Some(Self { supplied_tls: invite.supplied_tls(), ..target })
    }

    fn of_invite(Invite { profile, .. }: &Invite, url: Option<&str>) -> Option<Self> {
        let tenant = || Self::of_tenant(PROFILE_NAME, profile);
        let Some(url) = url else {
            return Self::of_profile(PROFILE_NAME, profile).or_else(tenant);
        };
        if profile.admin_url.as_ref().is_some_and(|admin| is_same_server(admin, url)) {
            let target = Self::of_profile(PROFILE_NAME, profile)?;
            return Some(Self { source: UrlSource::FlagOrDefault, ..target });
        }
        let token = profile.token.clone()?;
        // The claims of another issuer's token do not show where it is valid.
        let is_for_tunnels = token::unverified_claims(&token).is_some_and(|claims| {
            let has_port = |port: &&str| has_audience(&claims, &token::audience(port));
            token::credential_scope(&claims) == "connect" && token::PORT_NAMES.iter().any(has_port)
        });
        let credentials = Credentials::Token(token);
        (!is_for_tunnels).then(|| Self { url: url.into(), credentials, ..Self::default() })
    }
}

/// Reports an unusable `pico.yaml`, because the command then continues with other credentials.
fn warn_if_config_ignored(Refusal(why): &Refusal) {
    if has_server_file() {
        log::write_stderr(&format!("warning: ignoring the configuration: {}", log::escape(why)));
    }
}

impl Default for AdminTarget {
    fn default() -> Self {
        let url = "http://127.0.0.1:8003".into();
        let tls = ClientTls::default();
        let supplied_tls = SuppliedTls::default();
        Self {
            url,
            credentials: Credentials::None,
            tls,
            supplied_tls,
            source: UrlSource::FlagOrDefault,
        }
    }
}

impl Credentials {
    /// Returns what to do if the admin port requires another token, as a suffix for its error.
    pub(super) fn unauthorized_hint(&self) -> String {
        match self {
            Self::None => {
                "; pass an admin token with --token-file, or in PICO_TOKEN with --url".into()
            }
            Self::Profile { name, .. } => format!(
                "; the admin token of profile {name} has expired or is no longer accepted; ask for \
                 a new invite from pico invite --admin, and run pico login"
            ),
            Self::Tenant(_) => "; to replace the token, run pico login with a new invite".into(),
            Self::Token(_) | Self::SigningKey(_) => String::new(),
        }
    }

    /// Returns the token if it is a tenant's credential.
    pub(super) fn credential(&self) -> Option<&str> {
        match self {
            Self::Token(token) | Self::Tenant(token) if is_credential(token.as_bytes()) => {
                Some(token)
            }
            Self::None
            | Self::Token(_)
            | Self::Tenant(_)
            | Self::Profile { .. }
            | Self::SigningKey(_) => None,
        }
    }

    /// Returns the bearer token for the next request.
    pub(super) fn token(&self) -> io::Result<Option<String>> {
        match self {
            Self::None => Ok(None),
            Self::Token(token) | Self::Tenant(token) | Self::Profile { token, .. } => {
                Ok(Some(token.clone()))
            }
            Self::SigningKey(key) => {
                // The subject appears in the audit log. With a colon, it is no invited user's name.
                let user = ["SUDO_USER", "USER", "USERNAME"]
                    .iter()
                    .find_map(|variable| env::var(variable).ok());
                let subject = format!("local:{}", user.as_deref().unwrap_or("unknown"));
                let claims = json!({ "aud": token::audience(ADMIN), "sub": subject });
                issue_token(key, claims, TOKEN_LIFETIME).map(Some)
            }
        }
    }
}

/// Explains how to reach the admin port of a profile, which usually listens only on loopback.
pub(super) fn ssh_hint(profile: &Profile) -> Option<String> {
    let ((host, port), ..) = split_url(profile.admin_url.as_ref()?, &["http"]).ok()?;
    let ((server, _), ..) = split_url(&profile.url, &["http"]).ok()?;
    let is_loopback = Channel::new(&host, false, false) == Channel::Protected;
    let admin = format_host_port(&host, port);
    is_loopback.then(|| format!("from another machine, first run: ssh -L {port}:{admin} {server}"))
}

/// Explains that the profile `name` cannot query the admin port.
pub(super) fn no_admin_access_message(name: &str, profile: &Profile) -> String {
    let credential = profile.token.as_deref().filter(|token| is_credential(token.as_bytes()));
    match credential.and_then(token::unverified_claims).as_ref().map(token::credential_scope) {
        Some("connect") => format!(
            "the token of profile {name} has the scope connect; reading requires the scope \
             read, and changes require the scope manage; ask the server's operator for an invite"
        ),
        _ => format!(
            "profile {name} has no admin access; run this command on the server, pass --url, or \
             log in with an invite from pico invite --admin"
        ),
    }
}

/// The lifetime of a token that is signed for one request.
const TOKEN_LIFETIME: Duration = Duration::from_mins(1);
