//! Checks whether CAA records (RFC 8659) allow the CA to issue a certificate.

use super::context::Context;
use super::dns::Resolver;
use super::requests::fetch_acme_directory;
use super::{Problem, join_with_commas};
use simple_dns::rdata::CAA;
use std::{fmt, io, iter};

/// One CAA record.
pub(super) struct Record {
    flags: u8,
    tag: String,
    value: String,
}

/// The CAA records that restrict the certificates for one name.
pub(super) struct Policy {
    name: String,
    /// The domain that has the records: the name itself or a parent.
    domain: String,
    /// At least one record. All have the same tag.
    records: Vec<Record>,
}

impl Record {
    pub(super) fn new(record: &CAA<'_>) -> Self {
        let tag = String::try_from(record.tag.clone()).unwrap_or_default().to_ascii_lowercase();
        Self { flags: record.flag, tag, value: String::from_utf8_lossy(&record.value).into() }
    }

    /// Returns whether the record forbids every certificate (RFC 8659, section 4.5).
    fn is_unknown_and_critical(&self) -> bool {
        self.flags & CRITICAL_FLAG != 0 && !KNOWN_TAGS.contains(&&*self.tag)
    }

    fn allows(&self, identity: &str, is_wildcard: bool) -> bool {
        let mut parts = self.value.split(';').map(str::trim);
        let is_named = parts.next().is_some_and(|issuer| issuer.eq_ignore_ascii_case(identity));
        // RFC 8657, section 4. A wildcard can only be validated with DNS-01.
        let methods = parts.find_map(|parameter| parameter.strip_prefix("validationmethods"));
        let is_usable =
            |all: &str| all.contains("dns-01") || !is_wildcard && all.contains("http-01");
        is_named && methods.is_none_or(is_usable) && !self.is_unknown_and_critical()
    }
}

impl Policy {
    /// Finds the records for `name`, which may be a wildcard. Only the closest domain with any CAA
    /// record counts. Returns `None` if every CA is allowed.
    fn find(name: &str, resolver: &Resolver) -> io::Result<Option<Self>> {
        let base = name.trim_start_matches("*.");
        for domain in iter::successors(Some(base), |domain| Some(domain.split_once('.')?.1)) {
            let mut records = resolver.lookup_caa(domain)?;
            if records.is_empty() {
                continue;
            }
            if records.iter().any(Record::is_unknown_and_critical) {
                records.retain(Record::is_unknown_and_critical);
                records.truncate(1);
            } else {
                let is_wild =
                    base != name && records.iter().any(|record| record.tag == "issuewild");
                records.retain(|record| record.tag == if is_wild { "issuewild" } else { "issue" });
            }
            let policy = Self { name: name.into(), domain: domain.into(), records };
            return Ok(Some(policy).filter(|policy| !policy.records.is_empty()));
        }
        Ok(None)
    }

    fn allows(&self, identity: &str) -> bool {
        self.records.iter().any(|record| record.allows(identity, self.name.starts_with("*.")))
    }

    fn forbids_every_ca(&self) -> bool {
        let mut issuers = self.records.iter().filter_map(|record| record.value.split(';').next());
        !issuers.any(|issuer| !issuer.trim().is_empty() && self.allows(issuer.trim()))
    }

    fn suggest_fix(&self, identity: &str) -> String {
        let domain = &self.domain;
        let record @ Record { tag, .. } = &self.records[0];
        if record.is_unknown_and_critical() {
            return format!("remove the CAA record {tag} of {domain}, or set its flags to 0");
        }
        format!("create the DNS record: {domain}. CAA 0 {tag} \"{identity}\"")
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let show = |Record { flags, tag, value }: &Record| format!("{flags} {tag} \"{value}\"");
        write!(
            f,
            "the CAA records of {} ({})",
            self.domain,
            join_with_commas(self.records.iter().map(show))
        )
    }
}

/// Checks `names` against the names under which the CA appears in CAA records. Returns a remark if
/// there are records but no such names, as with a private CA that ignores CAA.
pub(super) fn check<'a>(
    cx: &Context,
    names: impl Iterator<Item = &'a str>,
) -> Result<Option<String>, Problem> {
    let Some(acme) = &cx.acme else { return Ok(None) };
    // Some local resolvers cannot look up CAA records, which does not affect the CA.
    let policies = names.map_while(|name| Policy::find(name, &cx.resolver).ok());
    let policies: Vec<_> = policies.flatten().collect();
    let Some(first) = policies.first() else { return Ok(None) };
    let identities = if acme.has_public_ca() {
        vec!["letsencrypt.org".into()]
    } else {
        fetch_acme_directory(cx)
            .map(|response| parse_caa_identities(&response.body))
            .unwrap_or_default()
    };
    let Some(identity) = identities.first() else {
        if let Some(policy) = policies.iter().find(|policy| policy.forbids_every_ca()) {
            return Ok(Some(format!(
                "{policy} forbid every CA to issue a certificate for {}; unless the CA ignores \
                 CAA, {}",
                policy.name,
                policy.suggest_fix("<the CA's domain>")
            )));
        }
        return Ok(Some(format!("cannot determine whether {first} allow the CA")));
    };
    let is_denied = |policy: &&Policy| !identities.iter().any(|identity| policy.allows(identity));
    let Some(policy) = policies.iter().find(is_denied) else { return Ok(None) };
    let what =
        format!("{policy} do not allow {identity} to issue a certificate for {}", policy.name);
    Err(Problem::new(what, policy.suggest_fix(identity)))
}

/// Returns `meta.caaIdentities` of an ACME directory (RFC 8555, section 7.1.1).
fn parse_caa_identities(directory: &[u8]) -> Vec<String> {
    let directory: serde_json::Value = serde_json::from_slice(directory).unwrap_or_default();
    let all = directory["meta"]["caaIdentities"].as_array().into_iter().flatten();
    all.filter_map(|identity| identity.as_str().map(String::from)).collect()
}

/// Returns whether an error from the CA is about CAA.
pub(super) fn is_caa_error(error: &str) -> bool {
    error.split([' ', ':', '(', ')']).any(|word| word.eq_ignore_ascii_case("caa"))
}

/// Returns the fix for an order that the CA has rejected because of CAA.
pub(super) fn rejection_fix(name: &str, resolver: &Resolver) -> String {
    match Policy::find(name, resolver) {
        Ok(Some(policy)) => format!(
            "unless {policy} already allow the CA, this account and its challenge type, {}",
            policy.suggest_fix("<the CA's domain>")
        ),
        Ok(None) | Err(_) => format!(
            "check that the name servers of {name} and of its parent domains answer CAA queries, \
             and that any CAA records allow the CA"
        ),
    }
}

const CRITICAL_FLAG: u8 = 0x80;
const KNOWN_TAGS: [&str; 7] =
    ["issue", "issuewild", "iodef", "issuemail", "issuevmc", "contactemail", "contactphone"];
