//! The objects of the management API (`spec/management.md`).

use crate::basics::prelude::*;
use crate::cluster::management::{Creator, Scope, TenantLimits};
use crate::cluster::records::ActorRole;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The fields that all objects have.
#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct CommonFields {
    pub created: u64,
    pub updated: u64,
    pub etag: String,
    #[serde(flatten)]
    pub warnings: Warnings,
}

/// The warnings of a response: sentences for people, and the stable code of each.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Warnings {
    #[serde(rename = "warnings", skip_serializing_if = "Vec::is_empty")]
    pub texts: Vec<String>,
    #[serde(rename = "warning_codes", skip_serializing_if = "Vec::is_empty")]
    pub codes: Vec<String>,
}

impl Warnings {
    /// Adds those of `texts` that are new.
    pub fn add<T: Into<String>>(&mut self, code: &str, texts: impl IntoIterator<Item = T>) {
        for text in texts {
            let text: String = text.into();
            if !self.texts.contains(&text) {
                self.texts.push(text);
                self.codes.push(code.into());
            }
        }
    }
}

/// An address that a request has made more open or unreachable.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct AccessChange {
    pub address: String,
    pub endpoint: String,
    pub before: String,
    pub after: String,
    pub opened: bool,
    pub side_effect: bool,
    pub warning_code: Option<String>,
}

impl fmt::Display for AccessChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} -> {}", self.address, self.before, self.after)
    }
}

#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Tenant {
    pub name: String,
    pub suspended: bool,
    pub limits: TenantLimits,
    pub metadata: Map<String, Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ports: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_ranges: Option<String>,
    #[serde(flatten)]
    pub common: CommonFields,
}

#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Credential {
    pub id: String,
    pub tenant: String,
    pub description: String,
    pub scope: Scope,
    pub endpoints: Vec<String>,
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub plain_names: bool,
    pub expires: Option<u64>,
    pub last_used: Option<u64>,
    pub revoked: bool,
    pub state: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_by: Option<Creator>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invite: Option<String>,
    #[serde(flatten)]
    pub common: CommonFields,
}

#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Domain {
    pub name: String,
    pub endpoint: String,
    pub verified: bool,
    pub status: String,
    pub message: String,
    pub missing_records: Vec<DnsRecord>,
    #[serde(flatten)]
    pub common: CommonFields,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct DnsRecord {
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub value: String,
}

#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Port {
    pub port: u16,
    pub endpoint: Option<String>,
    pub protocols: Vec<String>,
    pub agent_protocols: Vec<String>,
    pub tenant: Option<String>,
    pub urls: Vec<String>,
    pub status: String,
    pub message: String,
    #[serde(flatten)]
    pub common: CommonFields,
}

/// An entry of the audit log, as it is stored and listed.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditEntry {
    pub time: u64,
    pub node: String,
    pub role: ActorRole,
    pub actor: String,
    pub token_id: String,
    pub action: String,
    pub object: String,
    pub fields: Vec<String>,
    pub tenant: Option<String>,
    pub epoch: u32,
}

/// The usage of a tenant on one day or in one month.
#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    pub tenant: String,
    pub period: String,
    pub requests: u64,
    pub connections: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
}

impl Usage {
    pub const CSV_HEADER: &str = "tenant,period,requests,connections,bytes_in,bytes_out";

    /// Formats the row as CSV, without a line ending. No valid value needs quotes.
    pub fn to_csv(&self) -> String {
        let Self { tenant, period, requests, connections, bytes_in, bytes_out } = self;
        format!("{tenant},{period},{requests},{connections},{bytes_in},{bytes_out}")
    }
}

/// One page of a backup.
#[derive(Debug, Serialize, Deserialize)]
pub struct BackupPage {
    pub format: u32,
    pub count: usize,
    pub records: String,
    pub checksum: String,
    pub next: Option<String>,
}

/// One request of the recovery of a tenant.
#[derive(Debug, Serialize, Deserialize)]
pub struct RecoveryPage {
    #[serde(flatten)]
    pub page: BackupPage,
    #[serde(default)]
    pub continued: bool,
    #[serde(default)]
    pub adopt: bool,
}

/// The result of restoring one page.
#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreCounts {
    pub restored: usize,
    pub unchanged: usize,
    pub superseded: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
