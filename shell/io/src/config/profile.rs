//! Profiles: the servers that the user has logged in to (`spec/profiles.md`).

use super::empty::CONFIG_SETTING;
use super::key::Keys;
use super::layers::{Assignment, Layers};
use super::{ConfigErrors, validate};
use crate::parse::address::split_url;
use crate::parse::{file_name, invite, secret};
use crate::sys::private;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::{env, process};

/// The URLs of one server, and the tokens for them. It has no `Debug`, because tokens are secret.
#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Profile {
    /// The URL at which agents register.
    pub url: String,
    /// The token for `url` and `proxy_url`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The URL of the proxy port, if it differs from `url`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_url: Option<String>,
    /// The server's `proxy.public-url`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_url: Option<String>,
    /// The URL of the admin API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_url: Option<String>,
    /// The token for `admin_url`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_token: Option<String>,
    /// A file of CAs to trust for these URLs. It is stored relative to the profile's directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root_cas: Option<PathBuf>,
}

/// The contents of a profile's file.
#[derive(Serialize, Deserialize)]
struct ProfileFile {
    version: u64,
    #[serde(flatten)]
    profile: Profile,
}

/// The directory of profiles. Every change replaces one file atomically, so concurrent commands
/// need no lock.
pub struct Profiles {
    directory: PathBuf,
}

/// The profile that a command line asks for.
#[derive(Clone)]
pub enum ProfileSelection {
    /// The current profile, if there is one.
    Current,
    /// The profile in `PICO_PROFILE`.
    Variable(String),
    /// The profile in `--profile`.
    Flag(String),
}

/// The profile from which a command took its URL.
#[derive(Clone, Debug)]
pub struct ProfileInUse {
    /// The profile's name.
    pub name: String,
    /// The URL to which agents connect.
    pub url: String,
    /// The URL at which clients connect.
    pub proxy_url: String,
}

impl Profile {
    /// The path under which the proxy port serves the API to tenants.
    pub const TENANT_API: &str = "/pico/v1/api";

    /// Returns the URL at which clients connect.
    pub fn proxy_url(&self) -> &str {
        self.proxy_url.as_ref().unwrap_or(&self.url)
    }

    /// Returns whether the tokens must not travel in plain text, even to the profile's other URLs.
    pub fn requires_tls(&self) -> bool {
        self.url.starts_with("https:")
    }

    /// Returns the URL of the tenants' API, if that is known to be a safe place for the token.
    pub fn tenant_api(&self) -> Option<String> {
        // A name other than the bare domain can select an endpoint, which would get the token.
        let ((host, _), ..) = split_url(self.proxy_url(), &["http"]).ok()?;
        let url = if host.contains('.') && host.parse::<IpAddr>().is_err() {
            self.public_url.as_ref()?.replacen("*.", "", 1)
        } else {
            self.proxy_url().into()
        };
        let is_downgrade = self.requires_tls() && !url.starts_with("https:");
        (!is_downgrade).then(|| url + Self::TENANT_API)
    }
}

impl Profiles {
    /// Locates the profiles in the user's configuration directory, which may not exist yet.
    pub fn for_current_user() -> Result<Self, String> {
        let variable =
            |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let base = variable(if cfg!(windows) { "APPDATA" } else { "XDG_CONFIG_HOME" });
        let base = base.or_else(|| Some(variable("HOME")?.join(".config")));
        // A relative path would select other profiles in each working directory.
        let base = base.filter(|base| base.is_absolute()).map(|base| base.join("pico"));
        let directory = variable("PICO_CONFIG_DIR").or(base).map(|base| base.join("profiles"));
        let unknown = "cannot find the configuration directory; set HOME or PICO_CONFIG_DIR";
        Ok(Self { directory: directory.ok_or(unknown)? })
    }

    /// Keeps folders from serving any of the user's profiles, whichever is in use.
    pub(super) fn hide_from_folders() {
        if let Ok(profiles) = Self::for_current_user() {
            crate::folder::hide(&profiles.directory);
        }
    }

    /// Creates or replaces a profile. `root_cas` has the CAs to trust, in PEM. Returns the path of
    /// the profile's file.
    pub fn save(
        &self,
        name: &str,
        profile: &Profile,
        root_cas: Option<&str>,
    ) -> Result<PathBuf, String> {
        let file = self.file_path(name, JSON_EXTENSION)?;
        let ca_file = self.file_path(name, PEM_EXTENSION)?;
        let ca_name = root_cas.and(ca_file.file_name()).map(PathBuf::from);
        let profile = Profile { root_cas: ca_name, ..profile.clone() };
        let text = serde_json::to_string_pretty(&ProfileFile { version: VERSION, profile });
        let text = text.map_err(|why| why.to_string())? + "\n";
        validate::profile(vec![(file.clone(), text.clone())], || self.read(name, &file))
            .map_err(|why| format!("{why}\nthe profile would be unusable, so it was not saved"))?;

        let created = private::create_directory(&self.directory);
        created.map_err(|why| format!("cannot create {}: {why}", self.directory.display()))?;
        root_cas.map_or_else(|| remove(&ca_file), |pem| write_private_file(&ca_file, pem))?;
        write_private_file(&file, &text)?;
        Ok(file)
    }

    /// Makes an existing profile the current one.
    pub fn set_current(&self, name: &str) -> Result<(), String> {
        write_private_file(&self.directory.join(CURRENT_FILE), &format!("{name}\n"))
    }

    /// Deletes a profile, even if it is damaged. No other profile becomes current in its place,
    /// because the next command would then expose a service on another server.
    pub fn remove(&self, name: &str) -> Result<(), String> {
        let file = self.existing_path(name)?;
        if self.current().as_deref() == Some(name) {
            remove(&self.directory.join(CURRENT_FILE))?;
        }
        remove(&file).and_then(|()| remove(&self.file_path(name, PEM_EXTENSION)?))
    }

    /// Returns the name of the current profile, if it exists.
    pub fn current(&self) -> Option<String> {
        let name = secret::read_secret_line(CURRENT_FILE, &self.directory.join(CURRENT_FILE)).ok();
        name.filter(|name| self.existing_path(name).is_ok())
    }

    /// Returns the names of all profiles, in order.
    pub fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| {
            let name = entry.file_name().to_str()?.strip_suffix(JSON_EXTENSION)?.to_owned();
            check_name(&name).is_ok().then_some(name)
        });
        let mut names: Vec<_> = names.collect();
        names.sort_unstable();
        names
    }

    /// Reads a profile. Errors never quote the file, which contains tokens.
    pub fn load(&self, name: &str) -> Result<Profile, String> {
        self.read(name, &self.existing_path(name)?)
    }

    fn read(&self, name: &str, file: &Path) -> Result<Profile, String> {
        let text = secret::read(&format!("profile {name}"), file)?;
        let damaged = || {
            let fix = format!("log in again, or remove it with pico logout {name}");
            format!("{} is not a valid profile; {fix}", file.display())
        };
        let value: serde_json::Value =
            serde_json::from_slice(text.as_bytes()).map_err(|_| damaged())?;
        if value["version"].as_u64().ok_or_else(damaged)? > VERSION {
            return Err(format!("{} is from a newer version of Pico; upgrade", file.display()));
        }
        let ProfileFile { mut profile, .. } =
            serde_json::from_value(value).map_err(|_| damaged())?;
        profile.root_cas = profile.root_cas.map(|name| self.directory.join(name));
        Ok(profile)
    }

    fn existing_path(&self, name: &str) -> Result<PathBuf, String> {
        let unknown = || format!("no profile is named {name}; see pico profile list");
        Some(self.file_path(name, JSON_EXTENSION)?)
            .filter(|file| file.is_file())
            .ok_or_else(unknown)
    }

    fn file_path(&self, name: &str, extension: &str) -> Result<PathBuf, String> {
        check_name(name).map(|()| self.directory.join(format!("{name}{extension}")))
    }
}

impl ProfileSelection {
    /// Loads the selected profile with its name. Returns `None` if the user is not logged in.
    pub fn load(&self) -> Result<Option<(String, Profile)>, String> {
        let name = match self {
            Self::Current => Profiles::for_current_user().ok().and_then(|all| all.current()),
            Self::Variable(name) | Self::Flag(name) => Some(name.clone()),
        };
        let Some(name) = name else { return Ok(None) };
        let profile = Profiles::for_current_user()?.load(&name)?;
        Ok(Some((name, profile)))
    }
}

impl<S> Keys<S> {
    /// Returns the prefix of the keys that a profile sets, if the command connects to a server.
    pub(super) fn profile_prefix(&self) -> Option<&'static str> {
        [AGENT_PREFIX, ""].into_iter().find(|prefix| self.find(&format!("{prefix}url")).is_some())
    }

    /// Takes the server's URL, the token and the CAs from a profile, where no other source has set
    /// them. If another source has set the URL, the profile is not even read, so its token cannot
    /// reach another server.
    pub(super) fn apply_profile(
        &self,
        settings: &mut S,
        selection: &ProfileSelection,
        layers: &mut Layers,
        errors: &mut ConfigErrors,
    ) {
        let Some(prefix) = self.profile_prefix() else { return };
        if let Some(Assignment { source: from, .. }) =
            layers.assignments.get(&*format!("{prefix}url"))
        {
            if let ProfileSelection::Flag(_) = selection {
                errors.add(format!("--profile: conflicts with the URL from {from}; remove one"));
            }
            return;
        }
        let mut selected = errors.ok_or_record(selection.load()).flatten();
        let is_explicit = matches!(selection, ProfileSelection::Flag(_));
        // The token of an invite must not reach the server of an unrelated profile.
        let invited = profile_from_invite(prefix, layers).filter(|(_, invited)| {
            !is_explicit && selected.as_ref().is_none_or(|(_, own)| own.url != invited.url)
        });
        let name = selected.as_ref().filter(|_| invited.is_none()).map(|(name, _)| name.clone());
        selected = selected.map(|(name, profile)| (format!("profile {name}"), profile));
        let Some((from, profile)) = invited.or(selected) else {
            warn_about_empty_token(prefix, layers);
            return;
        };
        if !is_explicit {
            errors.ok_or_record(check_fallback(prefix, &from, layers));
        }
        layers.tenant_api = profile.tenant_api();
        let requires_tls = profile.requires_tls();
        let proxy_url = profile.proxy_url().to_owned();
        let url = if prefix == AGENT_PREFIX { profile.url } else { proxy_url.clone() };
        let token = profile.token.filter(|_| !layers.is_given(&format!("{prefix}token-file")));
        layers.has_token_from_profile =
            token.is_some() && !layers.is_given(&format!("{prefix}token"));
        layers.profile_token_requires_tls = requires_tls && layers.has_token_from_profile;
        let root_cas = profile.root_cas.filter(|_| url.starts_with("https://"));
        let root_cas = root_cas.map(|file| file.display().to_string());
        for (key, text) in
            [("url", Some(url.clone())), ("token", token), ("tls.root-cas", root_cas)]
        {
            let key = self.find(&format!("{prefix}{key}")).filter(|key| !layers.is_given(key.name));
            let Some((key, text)) = key.zip(text) else { continue };
            errors.ok_or_record(key.set(settings, &text).map_err(|why| format!("{from}: {why}")));
            let given =
                Assignment { values: vec![text], source: from.clone(), locations: Vec::new() };
            layers.assignments.insert(key.name, given);
        }
        layers.profile = name.map(|name| ProfileInUse { name, url, proxy_url });
    }
}

/// Returns the source and the fields of an invite that was given as the token or in the token file.
fn given_invite(prefix: &str, layers: &Layers) -> Option<(String, invite::Fields)> {
    let given = |key: &str| {
        layers
            .assignments
            .get(&*format!("{prefix}{key}"))?
            .values
            .last()
            .filter(|value| !value.is_empty())
    };
    let (key, text) = if let Some(text) = given("token") {
        ("token", text.clone())
    } else {
        // A pipe can be read only once.
        let file = Some(Path::new(given("token-file")?)).filter(|file| file.is_file())?;
        ("token-file", secret::read("", file).ok()?)
    };
    Some((format!("invite in {prefix}{key}"), invite::Fields::find(&text).ok()??))
}

/// Takes the private CAs from the given invite, unless a source has set other CAs. They are trusted
/// only for the invite's own URLs, so another URL causes a warning.
pub(super) fn adopt_invite_cas(prefix: &str, layers: &mut Layers) {
    let Some((from, fields)) = given_invite(prefix, layers) else { return };
    let key = format!("{prefix}tls.root-cas");
    let cas = fields.0.iter().filter(|(tag, _)| *tag == invite::ROOT_CA_TAG);
    let cas: Vec<_> = cas.map(|(_, der)| der.clone()).collect();
    if cas.is_empty() || layers.is_given(&key) {
        return;
    }
    let url =
        layers.assignments.get(&*format!("{prefix}url")).and_then(|given| given.values.last());
    let url = url.map(|url| url.trim_end_matches('/'));
    if url.is_some()
        && [invite::URL_TAG, invite::PROXY_URL_TAG].iter().any(|tag| fields.text(*tag) == url)
    {
        layers.supplied_tls.add_cas(cas);
    } else {
        layers.other_warnings.push(format!(
            "the private CA of the {from} is not used, because the invite is for another URL; \
             remove {prefix}url, or set {key}"
        ));
    }
}

/// Returns the source and the URLs of the given invite.
fn profile_from_invite(prefix: &str, layers: &Layers) -> Option<(String, Profile)> {
    let (from, fields) = given_invite(prefix, layers)?;
    let url = fields.text(invite::URL_TAG)?.to_owned();
    let proxy_url = fields.text(invite::PROXY_URL_TAG).map(str::to_owned);
    Some((from, Profile { url, proxy_url, ..Profile::default() }))
}

/// Warns if the server on this machine may replace that of a missing invite. A CI system passes a
/// missing secret as an empty variable.
fn warn_about_empty_token(prefix: &str, layers: &mut Layers) {
    if let Some(from) = layers.empty_source(&format!("{prefix}token"))
        && !layers.is_given(&format!("{prefix}token-file"))
    {
        let warning = format!(
            "{from}: {prefix}token is empty, so the server on this machine is used; set it to an \
             invite, or remove it"
        );
        layers.other_warnings.push(warning);
    }
}

/// Checks that `fallback` does not replace a server that is empty by mistake. Warns about the empty
/// values that only affect the choice of the profile or of the token.
fn check_fallback(prefix: &str, fallback: &str, layers: &mut Layers) -> Result<(), String> {
    for key in [&format!("{prefix}url"), CONFIG_SETTING] {
        if let Some(from) = layers.empty_source(key) {
            return Err(format!(
                "{from}: {key} is empty; set it, or remove it to use the {fallback}"
            ));
        }
    }
    let tokens = ["token", "token-file"].map(|key| format!("{prefix}{key}"));
    let has_token = tokens.iter().any(|key| layers.is_given(key));
    let tokens = tokens
        .iter()
        .filter(|_| !has_token)
        .filter_map(|key| Some(format!("{}: {key}", layers.empty_source(key)?)));
    let is_empty = |name: &&str| env::var_os(name).is_some_and(|value| value.is_empty());
    let variables = ["PICO_PROFILE", "PICO_CONFIG_DIR"].into_iter().filter(is_empty);
    let warn = |what| format!("{what} is empty, so the {fallback} applies; set it, or remove it");
    let warnings: Vec<_> = tokens.chain(variables.map(String::from)).map(warn).collect();
    layers.other_warnings.extend(warnings);
    Ok(())
}

/// Checks that a profile's name is a safe file name. The error omits the name, which may be an
/// invite that was given by mistake.
fn check_name(name: &str) -> Result<(), String> {
    if cfg!(windows) && file_name::is_windows_device(name) {
        return Err("Windows reserves this profile name for a device; choose another with \
                    --profile"
            .into());
    }
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.len() <= NAME_MAX
        && name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_@".contains(c));
    is_valid.then_some(()).ok_or_else(|| {
        format!("expected a profile name of up to {NAME_MAX} letters, digits, '.', '-', '_' or '@'")
    })
}

/// Replaces a file atomically with one that only its owner can read.
fn write_private_file(file: &Path, text: &str) -> Result<(), String> {
    let temporary = file.with_file_name(format!(".new-{}", process::id()));
    remove(&temporary)?;
    private::replace(file, &temporary, |new| new.write_all(text.as_bytes()))
        .map_err(|why| format!("cannot write {}: {why}", file.display()))
}

fn remove(file: &Path) -> Result<(), String> {
    match fs::remove_file(file) {
        Err(why) if why.kind() != io::ErrorKind::NotFound => {
            Err(format!("cannot remove {}: {why}", file.display()))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The version of the file format.
const VERSION: u64 = 1;
/// The file that holds the name of the current profile.
const CURRENT_FILE: &str = "current";
const JSON_EXTENSION: &str = ".json";
const PEM_EXTENSION: &str = ".pem";
/// The maximum length of a profile's name, in bytes.
pub const NAME_MAX: usize = 128;
const AGENT_PREFIX: &str = "connect.";
