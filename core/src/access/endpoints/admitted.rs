//! Decides whether a call in flight may continue after its rule has changed (`spec/access.md`).
//!
//! Nodes and agents share this decision. Repeating the admission instead would charge rate limits,
//! compute password hashes, and need the credentials that were removed from the request.

use super::forwarded::ForwardedAddresses;
use super::users::PresentedPassword;
use super::{Authentication, EffectiveRule, Violation};
use crate::access::login::Identity;
use crate::access::private_link::PrivateLink;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::unix_time::UnixTime;
use crate::protocols::head::{Fields, RequestHead};
use http::Method;

/// The properties of a call on which any rule can depend. Every call has them, because an
/// unrestricted endpoint can get a rule later.
#[derive(Clone, Debug)]
pub(crate) struct AdmittedRequest {
    /// The client's address, if it is known.
    pub(crate) client: Option<IpAddr>,
    pub(crate) forwarded: ForwardedAddresses,
    /// The method and the path. TCP connections and UDP flows have neither.
    http: Option<(Method, Path)>,
    pub(crate) proof: Option<Box<Proof>>,
    /// Whether only an agent with a declaration may serve the call (`spec/precedence.md`).
    pub(crate) needs_declaration: bool,
}

/// How a request has satisfied the authentication of its rule.
#[derive(Clone, Debug)]
pub(crate) enum Proof {
    Password(PresentedPassword),
    /// The client has the cookie of this link.
    PrivateLink(PrivateLink),
    /// The entry node has named this user to the agent.
    User(Identity),
    /// The nodes have admitted this user of the server to a TCP listener.
    Colleague(String),
    /// The request is an exempt CORS preflight. An agent checks the method that it announces.
    Preflight(Option<Method>),
    /// The request's path needs no credentials.
    PublicPath,
}

/// The inputs of a recheck that can change during a call.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct RecheckContext<'a> {
    /// Whether the call needs a token unless its rule states another authentication.
    pub(crate) requires_token: bool,
    /// Whether the call needs a grant of a rule, unless it relies on the agent's declaration.
    pub(crate) requires_grant: bool,
    /// Whether the call has a valid token for its endpoint.
    pub(crate) has_token: bool,
    /// The user of the call's login session at the entry node.
    pub(crate) user: Option<&'a Identity>,
    pub(crate) now: Option<UnixTime>,
}

/// The check that a call no longer passes.
#[derive(Debug)]
pub(crate) enum Withdrawal {
    List(Box<Violation>),
    Token,
    Password,
    /// The rule that granted the call is gone.
    Grant,
    /// A login or a private link.
    Visitor(Reason),
}

impl From<Box<Violation>> for Withdrawal {
    fn from(violation: Box<Violation>) -> Self {
        Self::List(violation)
    }
}

impl AdmittedRequest {
    /// Returns the user whose password the request has presented, if any.
    pub(crate) fn password_user(&self) -> Option<String> {
        let Some(Proof::Password(password)) = self.proof.as_deref() else { return None };
        Some(password.user())
    }

    /// Returns the user of the server, other than the agent's own, whose call this is.
    pub(crate) fn colleague(&self) -> Option<&str> {
        let Some(Proof::Colleague(name)) = self.proof.as_deref() else { return None };
        Some(name)
    }

    /// Records a request whose target has not been rewritten yet.
    #[inline]
    pub(crate) fn new(head: &RequestHead, is_tcp: bool, client: Option<IpAddr>) -> Self {
        Self {
            client,
            forwarded: ForwardedAddresses::default(),
            http: (!is_tcp).then(|| (head.method.clone(), Path::new(head.target()))),
            proof: None,
            needs_declaration: false,
        }
    }

    /// Checks whether `rule` would admit the request now.
    pub(crate) fn recheck(
        &self,
        rule: Option<&EffectiveRule<'_>>,
        cx: RecheckContext<'_>,
    ) -> Result<(), Withdrawal> {
        let head = rule.and_then(|_| self.to_head());
        let rule = rule.cloned().map(|rule| match &head {
            Some(head) => rule.for_path(head),
            None => rule,
        });
        if cx.requires_grant
            && !self.needs_declaration
            && !rule.as_ref().is_some_and(|rule| rule.grants(head.as_ref()))
        {
            return Err(Withdrawal::Grant);
        }
        let Some(rule) = rule else { return cx.check_token() };
        rule.check_client_address(self.client)?;
        rule.check_forwarded_addresses(&self.forwarded)?;
        if let Some(head) = head {
            if let Some(Proof::Preflight(announced)) = self.proof.as_deref()
                && rule.admits_preflight(&head)
            {
                return Ok(rule.check_request(&head, announced.as_ref())?);
            }
            rule.check_request(&head, Some(&head.method))?;
            if rule.has_public_path(&head) {
                return Ok(());
            }
        } else {
            rule.check_tcp()?;
        }
        self.check_credentials(&rule, cx)
    }

    fn check_credentials(
        &self,
        rule: &EffectiveRule<'_>,
        cx: RecheckContext<'_>,
    ) -> Result<(), Withdrawal> {
        let proof = self.proof.as_deref();
        match rule.authentication() {
            Authentication::Public => Ok(()),
            Authentication::Token if rule.states_access() && !cx.has_token => {
                Err(Withdrawal::Token)
            }
            Authentication::Token => cx.check_token(),
            Authentication::Basic(users) => {
                let is_listed = matches!(proof, Some(Proof::Password(password))
                    if password.is_listed_in(users, &rule.authenticating_rule().endpoint));
                if is_listed { Ok(()) } else { Err(Withdrawal::Password) }
            }
            Authentication::Login(allow) => {
                let user = if let Some(Proof::User(user)) = proof { Some(user) } else { cx.user };
                match user {
                    _ if cx.has_token => Ok(()),
                    Some(user) if allow.allows(user) => Ok(()),
                    Some(_) => Err(Withdrawal::Visitor(Reason::Forbidden)),
                    None => Err(Withdrawal::Visitor(Reason::Unauthenticated)),
                }
            }
            Authentication::Link(link) => {
                let has_cookie = matches!(proof, Some(Proof::PrivateLink(opened))
                    if link.has_same_cookies(opened));
                let is_valid = has_cookie && link.seconds_left(cx.now).is_some();
                if is_valid { Ok(()) } else { Err(Withdrawal::Visitor(Reason::Forbidden)) }
            }
        }
    }

    /// Rebuilds as much of an HTTP request as the checks of a rule read.
    pub(crate) fn to_head(&self) -> Option<RequestHead> {
        let (method, path) = self.http.as_ref()?;
        let mut fields = Fields::new();
        if matches!(self.proof.as_deref(), Some(Proof::Preflight(_))) {
            fields.push(b"origin", b"");
            fields.push(b"access-control-request-method", b"");
        }
        Some(RequestHead::new(method.clone(), path.as_bytes(), fields))
    }
}

impl Proof {
    pub(crate) const fn is_credential(&self) -> bool {
        match self {
            Self::Password(_) | Self::PrivateLink(_) | Self::User(_) | Self::Colleague(_) => true,
            Self::Preflight(_) | Self::PublicPath => false,
        }
    }
}

impl RecheckContext<'_> {
    const fn check_token(self) -> Result<(), Withdrawal> {
        if self.requires_token && !self.has_token { Err(Withdrawal::Token) } else { Ok(()) }
    }
}

/// A request target without its query. Only an unusually long path needs an allocation.
#[derive(Clone)]
enum Path {
    Inline([u8; INLINE_PATH_BYTES], usize),
    Allocated(Box<[u8]>),
}

impl Path {
    #[inline]
    fn new(target: &[u8]) -> Self {
        let path = memchr::memchr(b'?', target).and_then(|at| target.get(..at)).unwrap_or(target);
        let mut bytes = [0; INLINE_PATH_BYTES];
        let Some(start) = bytes.get_mut(..path.len()) else { return Self::Allocated(path.into()) };
        start.copy_from_slice(path);
        Self::Inline(bytes, path.len())
    }

    fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Inline(bytes, len) => bytes.get(..*len).expect("the path fits"),
            Self::Allocated(bytes) => bytes,
        }
    }
}

/// Omits the path, which can contain the key of a private link.
impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Path")
    }
}

const INLINE_PATH_BYTES: usize = 128;
