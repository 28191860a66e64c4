//! The decisions for which a connection suspends a request.
//!
//! The connection emits a [`Check`], and continues when its worker delivers the [`Decision`],
//! which can happen at once or after a message from another thread.

use crate::access::auth::Token;
use crate::access::auth::principal::TokenError;
use crate::access::endpoints::passwords::PasswordCheck;
use crate::access::quotas::{Claim, Limit, Owner};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::host::Port;
use crate::node::api::admin::Request;
use crate::node::model::access::Access;
use crate::node::model::login::flow::{BrowserBinding, LoginRequest, Outcome};
use crate::node::model::login::session::Session;
use crate::node::model::login::site::Site;
use crate::node::model::status::AdminPage;
use crate::proxy::local_response::Reply;
use crate::routing::{EndpointId, RouteKey};

/// A question that a connection cannot answer by itself.
#[derive(Debug)]
pub(in crate::node) enum Check {
    /// Count the request with this serial number against this address's rate limit.
    RateLimit(u64, IpAddr),
    /// Respond to the request with this serial number with whether this endpoint has an upstream.
    EndpointOnline(u64, EndpointId),
    /// Decide whether a worker near its connection limit has room for this new tunnel.
    TunnelRoom,
    /// Reserve these quota units for a new tunnel of this endpoint. A plain name is charged to
    /// this tenant.
    TunnelQuota(RouteKey, Vec<Claim>, Option<Arc<str>>),
    /// Verify this token for this port. The verification counts against the endpoint or address.
    Token(Port, Token, Option<Owner>),
    /// Compare the password of the request with this serial number with its hash.
    Password(u64, Box<PasswordCheck>),
    /// Run the request with this serial number, which is for the tenants' API.
    RunApiRequest(u64, Box<Request>),
    /// Render a file of the dashboard for the request with this serial number.
    RenderPage(u64, AdminPage<'static>),
    /// Check the session of the request with this serial number for expiry and revocation.
    Session(u64, Box<(Site, Arc<Session>)>),
    /// Perform a step of a login for the request with this serial number.
    Login(u64, Box<LoginStep>),
}

/// A request that advances a browser login.
#[derive(Debug)]
pub(in crate::node) enum LoginStep {
    /// Redirect the browser to the provider.
    Start(LoginRequest),
    /// Redeem the code in this query. The request counts against the client's address.
    Callback(Vec<u8>, Option<IpAddr>),
    /// Exchange the ticket in this query for a session, in a browser with these bindings.
    Finish(Site, Vec<u8>, Vec<BrowserBinding>),
}

/// The result of a [`Check`].
#[derive(Debug)]
pub(in crate::node) enum Decision {
    /// Whether the request with this serial number, or a new tunnel, is within all limits.
    Quota(u64, Result<(), Limit>),
    /// The request with this serial number gets no room in time: the worker is full, or its rate
    /// limits could not be checked.
    NoRoom(u64),
    /// What this token allows on this port. It applies to all requests that present the token.
    Token((Port, Token), Result<Access, TokenError>),
    /// Whether the password of the request with this serial number is correct.
    Password(u64, Result<(), Reason>),
    /// The response of the tenants' API to the request with this serial number.
    Reply(u64, Box<Reply>),
    /// Until when the session of the request with this serial number is valid, if at all.
    Session(u64, Option<Instant>),
    /// The response to the step of a login with this serial number.
    Login(u64, Box<Outcome>),
}

impl Decision {
    /// Returns the serial number of the request, unless the decision can apply to several.
    pub(in crate::node) const fn serial(&self) -> Option<u64> {
        match self {
            Self::Quota(serial, _)
            | Self::NoRoom(serial)
            | Self::Password(serial, _)
            | Self::Reply(serial, _)
            | Self::Session(serial, _)
            | Self::Login(serial, _) => Some(*serial),
            Self::Token(..) => None,
        }
    }
}
