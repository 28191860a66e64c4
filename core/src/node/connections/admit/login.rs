//! Reads what a client request contributes to a browser login (`spec/login.md`).

use super::Admission;
use crate::access::login::cookie;
use crate::basics::prelude::*;
use crate::node::connections::check::LoginStep;
use crate::node::model::login::flow::{
    self, CALLBACK_PATH, FINISH_PATH, LOGIN_PATH, LOGOUT_PATH, LoginRequest,
};
use crate::node::model::login::session::Session;
use crate::node::model::login::site::{Site, can_redirect};
use crate::node::model::login::target::ReturnTarget;
use crate::node::model::login::{Error, KeyId};
use crate::protocols::head::RequestHead;
use crate::proxy::error_page::{is_cross_site_frame, is_navigation};
use crate::routing::{EndpointId, PublicUrl, host_name, host_of};

/// A request's part in a login.
#[derive(Debug)]
pub(in crate::node) enum LoginRoute {
    /// The request is a step that the worker performs.
    Step(Box<LoginStep>),
    /// The request is for a path of the node, and gets this response.
    Respond(Box<flow::Outcome>),
    /// The request is for the service.
    Service(Box<Visitor>),
}

/// A browser that has a session, or that could be sent to the provider.
#[derive(Debug)]
pub(in crate::node) struct Visitor {
    /// `None` if the request's host does not support login.
    pub(in crate::node) site: Option<Site>,
    /// The session in the cookie, until it turns out to be expired or revoked.
    pub(in crate::node) session: Option<(KeyId, Arc<Session>)>,
    /// Whether the session was ignored, because another origin has caused the request.
    pub(in crate::node) is_cross_origin: bool,
    /// The login to start if one is needed, or `None` if the request cannot be redirected.
    pub(in crate::node) login_request: Option<LoginRequest>,
    /// Where a login from an error page ends. `None` unless the request is a navigation that can
    /// use a session.
    pub(in crate::node) return_target: Option<ReturnTarget>,
}

impl Admission {
    /// Classifies a request on a node with login, and removes the node's cookies from it. Returns
    /// `None` for a request that has no session and cannot get one.
    #[inline(never)]
    pub(in crate::node) fn classify_login(
        &self,
        head: &mut RequestHead,
        endpoint: Option<&EndpointId>,
    ) -> Option<LoginRoute> {
        let target = head.target();
        let may_be_reserved = target.starts_with(b"/pico/") || !target.starts_with(b"/");
        let has_cookie = cookie::is_present(&head.fields);
        if !(may_be_reserved || has_cookie || is_navigation(&head.fields)) {
            return None;
        }
        let visit = self.config.public_url.as_ref().and_then(|public| {
            let hosts = &self.snapshot.rules.hosts;
            let site =
                endpoint.and_then(|endpoint| Site::from_request(head, endpoint, public, hosts));
            route_reserved_path(head, public, site.as_ref())
                .or_else(|| self.identify_visitor(head, site))
        });
        cookie::strip_request(&mut head.fields);
        visit
    }

    fn identify_visitor(&self, head: &RequestHead, site: Option<Site>) -> Option<LoginRoute> {
        let keys = &self.snapshot.login.as_ref()?.keys;
        let session = site.as_ref().and_then(|site| Session::from_cookie(&head.fields, site, keys));
        let is_foreign =
            session.is_some() && site.as_ref().is_some_and(|site| site.is_cross_origin(head));
        let session =
            session.filter(|_| !is_foreign).map(|(key, session)| (key, Arc::new(session)));
        let page =
            site.as_ref().filter(|site| is_navigation(&head.fields) && !site.is_cross_origin(head));
        let page = page.map(|site| ReturnTarget::from_navigation(head, site));
        let start = site.as_ref().filter(|_| !is_foreign && can_redirect(head));
        let start = start.map(|site| {
            LoginRequest::new(site.clone(), ReturnTarget::from_navigation(head, site), head)
        });
        Some(LoginRoute::Service(Box::new(Visitor {
            site,
            session,
            is_cross_origin: is_foreign,
            login_request: start,
            return_target: page,
        })))
    }
}

/// Handles the paths that belong to the node.
fn route_reserved_path(
    head: &RequestHead,
    public: &PublicUrl,
    site: Option<&Site>,
) -> Option<LoginRoute> {
    let mut parts = head.origin_form().splitn(2, |byte| *byte == b'?');
    let path = core::str::from_utf8(parts.next()?).ok()?;
    let query = parts.next().unwrap_or_default();
    let answer = |reply: Result<_, Error>| Some(LoginRoute::Respond(Box::new(reply.into())));
    let step = match (path, site) {
        (CALLBACK_PATH, _) => {
            let host = host_name(host_of(head).ok()?)?;
            let is_callback = host.eq_ignore_ascii_case(public.bare_host().as_bytes());
            is_callback.then(|| LoginStep::Callback(query.to_vec(), None))?
        }
        (LOGIN_PATH | FINISH_PATH | LOGOUT_PATH, None) => return answer(Err(Error::WrongHost)),
        (LOGIN_PATH | LOGOUT_PATH, Some(site)) if site.is_cross_origin(head) => {
            return answer(Err(Error::ForeignOrigin));
        }
        (LOGIN_PATH, Some(site)) => {
            let mut start = LoginRequest::new(
                site.clone(),
                ReturnTarget::from_query_or_referrer(head, query, site),
                head,
            );
            start.prompts_for_account = !flow::keeps_account(query);
            LoginStep::Start(start)
        }
        (FINISH_PATH, Some(site)) => {
            let bindings = flow::read_binding_cookies(&head.fields, site);
            if bindings.is_empty() && is_cross_site_frame(&head.fields) {
                return answer(Err(Error::InsideFrame));
            }
            LoginStep::Finish(site.clone(), query.to_vec(), bindings)
        }
        (LOGOUT_PATH, Some(site)) => {
            return answer(Ok(flow::log_out(
                site,
                &ReturnTarget::from_query_or_referrer(head, query, site),
            )));
        }
        _ => return None,
    };
    Some(LoginRoute::Step(Box::new(step)))
}
