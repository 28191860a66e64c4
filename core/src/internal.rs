//! Items for Pico's own crates. They are not part of the stable API and can change in any release.

pub use crate::access::auth::claims::{ClaimsError, expiry_warning_period};
pub use crate::access::auth::principal::{Principal, Role, TokenError};
pub use crate::basics::backoff::Backoff;
pub use crate::interface::resource_limit::ResourceLimit;
pub use crate::node::api::problems::FileStatus;
pub use crate::protocols::protection::PUBLIC_PORT_HEADER;

/// The ACME client.
pub mod acme {
    pub use crate::cluster::acme::{
        Action, Certificate, CertificateSpec, Challenge, ChallengeType, Counters, Crypto, Event,
        ExternalAccount, Input, Leaf, Manager, Options, RenewalState, Request, Response, Status,
        is_private, parse_certificate_name,
    };
}

/// The requests of the admin API.
pub mod admin {
    pub use crate::node::api::admin::Edit;
    pub use crate::node::api::admin::routes::parse_operation;
    pub use crate::node::api::admin::{Caller, Operation, Request, RequestId, Response};
    pub use crate::node::api::query::{Job, Parameters};
    pub use crate::node::model::status::Renderer;
}

/// The parts of an agent that only Pico's own driver supports.
pub mod agent {
    pub use crate::access::endpoints::digest::credentials_digest;
    pub use crate::access::private_link::PrivateLink;
    pub use crate::agent::admin::{AdminOptions, AdminPort, Client, accept_http};
    pub use crate::agent::header_rules::{HeaderRule, HeaderRules};
    pub use crate::agent::in_process::InProcess;
    pub use crate::agent::options::{ForwardedHost, ProxyProtocol};
    pub use crate::agent::settings::{UNIX_SCHEME, describe_unix_socket_fault, unix_socket_path};
    pub use crate::agent::status::{Outcomes, Status};
    pub use crate::protocols::agent_run::AgentRun;
    pub use crate::protocols::http1::rules::ERROR_HEADER;
    pub use crate::protocols::protection::{
        AccessReport, DISPLACED, LOGIN_UNSUPPORTED, NAME_IN_USE, REMOTE_AGENT,
        REMOTE_AGENT_MESSAGE, SUPERSEDED,
    };
    pub use crate::proxy::local_response::error_body;
}

/// The JSON responses of the admin API.
pub mod api {
    pub use crate::cluster::api::{
        Envelope, Error, Identity, MissingNode, MissingReason, Text, access, history, management,
        problems, revocations, status, traffic,
    };
}

/// A node's certificates, and its ACME client.
pub mod certificates {
    pub use crate::node::acme_client::{AcmeClient, Action, NamePolicy};
    pub use crate::node::message::{CertificateUpdate, ToAcme};
    pub use crate::node::model::certificates::{
        AcmeReport, Entry, Page, RenewalReceipt, Row, STATES,
    };
}

/// The matching of paths in access rules.
pub mod paths {
    pub use crate::access::endpoints::protected_paths::ProtectedPaths;
}

/// The responses to ACME challenges.
pub mod challenges {
    pub use crate::cluster::challenges::{
        DNS_CONNECTIONS_MAX, DnsResponder, HttpChallenges, UDP_EXCESS_BYTES_PER_SECOND, Zones,
    };
}

/// The calls that an agent captures for the inspector.
pub mod capture {
    pub use crate::agent::capture::exchange::{
        Arrival, Body, End, Progress, Replay, ReplayIds, ServiceTls, Start, StreamKind,
    };
    pub use crate::agent::capture::{Batch, CaptureOptions, Update};
    pub use crate::agent::header_rules::MASKED_VALUE;
}

/// The server name in a TLS handshake.
pub mod client_hello {
    pub use crate::protocols::client_hello::{HELLO_MAX, ParseResult, parse};
}

/// The counters behind a node's metrics.
pub mod counters {
    pub use crate::basics::counters::{ByReason, Statuses};
    pub use crate::node::model::counters::{
        Calls, Counters, Histogram, LinkCounters, LinkState, PortCounters, Ports, Relayed,
        Requests, Tunnels,
    };
    pub use crate::node::model::counts::Counts;
}

/// The digests by which nodes compare their configuration.
pub mod digests {
    pub use crate::access::endpoints::digest::{digest, rules_digest};
}

/// The state machine of `pico forward`.
pub mod forward {
    pub use crate::agent::forward::{Failure, Forwarder, Message, Options, Outcome, Report};
}

/// The history of agents' connections, and the webhook.
pub mod history {
    pub use crate::cluster::history::view::{AgentFilter, Cursor, OfflineFilter, Window};
    pub use crate::cluster::history::{
        Action, Agent, AgentReport, Cause, Deletion, Delivery, History, Input, Observation,
        Options, Outage, Outcome, PeerState, TokenValidity, TunnelChange, UnattributedFailure,
        WebhookOptions,
    };
}

/// Building blocks of hosts and their drivers.
pub mod host {
    pub use crate::interface::host::race::{ATTEMPT_DELAY, AddressRace};
    pub use crate::interface::host::recipient::Recipient;
}

/// Indexes for long lists of rules.
pub mod index {
    pub use crate::access::endpoints::index::{AffixMap, PatternIndex};
}

/// Browser login.
pub mod login {
    pub use crate::access::login::{AllowList, Identity};
    pub use crate::node::model::login::{
        CodeExchange, Failure, Keys, LoginEvent, Provider, SECRET_MIN, Settings, callback_url,
    };
}

/// The objects that are managed at run time.
pub mod management {
    pub use crate::basics::shared_map::SharedMap;
    pub use crate::cluster::management::grants::{CredentialCheck, CredentialError};
    pub use crate::cluster::management::token::{InviteWriter, is_credential};
    pub use crate::cluster::management::{
        ActiveCredential, Creator, Credential, Domain, Index, OpenPort, Registry, Scope, Tenant,
        TenantLimits, TenantState, owning_tenant, parse_tenant_name, reconcile,
    };
    pub use crate::node::api::management::Command;
    pub use crate::node::api::management::backup::{decode_page, is_bookkeeping};
    pub use crate::node::api::management::recovery::recovery_pages;
    pub use crate::node::api::management::remaining_access::{
        ADMIN_INVITE_DESCRIPTION, INVITE_DESCRIPTION,
    };
    pub use crate::proxy::traffic::Totals;
}

/// The secrets of private links in HTTP messages.
pub mod link {
    pub use crate::agent::calls::link::{PresentedSecret, strip_link_cookie_updates, take_secrets};
}

/// Access rules, as they are written and as they are enforced.
pub mod rules {
    pub use crate::access::endpoints::effective::EffectiveRule;
    pub use crate::access::endpoints::keys::{
        AccessMode, AgentKey, Effect, InvalidRule, KEYS, Key, RuleKeys,
    };
    pub use crate::access::endpoints::networks::{NOBODY, NetworkSet, is_allowlist};
    pub use crate::access::endpoints::public_paths::RestrictedPaths;
    pub use crate::access::endpoints::rule::Inheritance;
    pub use crate::access::endpoints::sanitize::{clean, clean_user};
    pub use crate::access::endpoints::summary::describe_audience;
    pub use crate::access::endpoints::values::{
        check_literal_path, parse_bool, parse_network, parse_network_list,
    };
}

/// Hashed passwords, and the messages through which a driver verifies them.
pub mod passwords {
    pub use crate::access::endpoints::hashes::{InvalidUser, PasswordHash, Scheme};
    pub use crate::access::endpoints::passwords::PasswordResult;
    pub use crate::access::endpoints::users::{Lookup, add_user, is_same_list, look_up};
}

/// The TLS negotiation of PostgreSQL.
pub mod postgres {
    pub use crate::protocols::tcp::postgres::{
        ACCEPT_TLS, DECLINE_ENCRYPTION, ENCRYPTION_REQUEST_BYTES, FirstMessage, SSL_REQUEST, parse,
    };
}

/// The PROXY protocol.
pub mod proxy_protocol {
    pub use crate::protocols::proxy_protocol::{
        Addresses, Error, HEADER_MAX, ParseResult, encode_v1, encode_v2, parse,
    };
}

/// The contents of a node's opaque messages.
pub mod server {
    pub use crate::node::message::{
        CallId, EnforcedVersion, PendingCall, ToControlPlane, ToVerifier, ToWorker,
    };
    pub use crate::node::model::directory_entry::{DirectoryDecoder, DirectoryEntry};
    pub use crate::node::model::snapshot::Snapshot;
    pub use crate::proxy::error_page::{ErrorPage, InvalidTemplate, escape_html};
    pub use crate::proxy::traffic::Counts as TrafficCounts;
    pub use crate::routing::key::{Protocol, RouteKey};
    pub use crate::routing::routes::RouteChange;
}

/// The pages and the metrics that the shell renders.
pub mod status {
    pub use crate::node::model::status::{
        AdminPage, ControlPlaneMetrics, GossipStatus, HealthMetrics, Metrics, NodeStatus, Render,
    };
    pub use crate::proxy::exposition::{BuildInfo, Format, RenderedPage};
}

/// The handling of untrusted text.
pub mod text {
    pub use crate::basics::escape::needs_escaping;
}

/// The memory budget of a process.
pub mod memory {
    pub use crate::basics::memory::{Account, MemoryBudget};
}

/// The two ends of a resumable TCP connection.
pub mod resume {
    pub use crate::protocols::resume::{
        Action, CloseReason, DEFAULT_SUSPENSION_TIMEOUT, Machine, ResumeReason, Role,
        WINDOW_MIN_BYTES,
    };
}

/// The client's side of a connection to a TCP endpoint.
pub mod tcp {
    pub use crate::protocols::tcp::{
        Action, PATH_PREFIX, SUBPROTOCOL, Stream, UNSUPPORTED_ERROR_CODE,
    };
}

/// The flows of UDP endpoints, and the encoding of their datagrams.
pub mod udp {
    pub use crate::protocols::udp::{
        Decoder, DropCounts, DropReason, FlowKey, Flows, IDLE_TIMEOUT, Queue, ReceiveOutcome,
    };
}

/// The recognition of invites in text.
pub mod invite {
    pub use crate::access::auth::invite::{TENANT_API_PREFIX, contains_invite, invite_offsets};
}

/// The revocations that a node enforces.
pub mod revocations {
    pub use crate::access::auth::index::{CLOCK_SKEW, Change, Index, Update};
    pub use crate::access::auth::jwt::contains_jwt;
    pub use crate::access::auth::revocation::PERMANENT_SECONDS;
    pub use crate::node::control_plane::revocations::list::REVOCATIONS_MAX;
}

/// Replicated records.
pub mod records {
    pub use crate::cluster::records::{
        Action, ActorRole, Input, KEY_MAX, Kind, Machine, NEVER_EXPIRES, Options, PULLS_MAX, Page,
        Push, Record, Request, Summary, VALUE_MAX, WriteError, WriteLockRequest,
    };
}
