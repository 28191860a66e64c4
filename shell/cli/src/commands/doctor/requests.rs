//! The HTTP requests that the checks send to the server and to the CA.

use super::context::Context;
use super::origin::Origin;
use super::{Problem, web_server};
use crate::commands::local_node::LocalNode;
use http::Method;
use pico_io::http_client::{Client, Error, Request, Response, Url};
use std::io;

/// Sends requests to the server.
pub(super) struct Requester {
    client: Client,
    /// Whether the server gets a certificate for each endpoint, which a test must not waste.
    has_on_demand_certificates: bool,
}

impl Requester {
    pub(super) const fn new(client: Client) -> Self {
        Self { client, has_on_demand_certificates: false }
    }

    /// Sends a request that only tests whether `origin` responds.
    pub(super) fn probe(&mut self, origin: &Origin) -> Result<Response, Error> {
        self.get(origin, PROBE_PATH, &[])
    }

    /// Like [`Self::get_path`], but detects a server that gets its certificates on demand.
    pub(super) fn get(
        &mut self,
        origin: &Origin,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Response, Error> {
        let response = self.get_path(origin, path, headers);
        let is_refused = response.as_ref().is_err_and(web_server::lacks_certificate);
        if is_refused && origin.record_name.starts_with("*.") && !self.has_on_demand_certificates {
            self.has_on_demand_certificates = true;
            return self.get_path(origin, path, headers);
        }
        response
    }

    pub(super) fn get_path(
        &mut self,
        origin: &Origin,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Response, Error> {
        self.client.tls.server_name =
            self.has_on_demand_certificates.then(|| web_server::probe_host(origin));
        if !origin.addresses.is_empty() {
            self.client.host_overrides.insert(origin.host.clone(), origin.addresses.clone());
        }
        let request = Url::parse(&(origin.url() + path)).and_then(|url| {
            let request = Request::new(Method::GET, url);
            headers.iter().try_fold(request, |request, (name, value)| request.header(name, value))
        });
        self.client.send(request.map_err(io::Error::other)?)
    }
}

/// Fetches the ACME directory, as the node does.
pub(super) fn fetch_acme_directory(cx: &Context) -> Result<Response, Problem> {
    let get = |key| cx.target.node().and_then(|node| node.config_value(key));
    let url = cx.target.node().map_or("", LocalNode::acme_directory);
    let problem = |why: String| {
        let fix = "allow outbound HTTPS, and check acme.directory and acme.root-cas";
        Problem::new(format!("cannot get the time from the CA at {url}: {why}"), fix)
    };
    let mut client = (cx.new_client)();
    client.redirects_max = 0;
    client.tls.root_cas = get("acme.root-cas").map(Into::into);
    if !cx.resolver.is_system() {
        let host = Origin::parse(url).map_err(|why| problem(why.0))?.host;
        let addresses =
            cx.resolver.lookup_addresses(&host).map_err(|why| problem(why.to_string()))?;
        client.host_overrides.insert(host, addresses);
        client.use_proxy = false;
    }
    let request = Request::new(Method::GET, Url::parse(url).map_err(problem)?);
    client.send(request).map_err(|why| problem(why.to_string()))
}

pub(super) fn request_problem(cx: &Context, origin: &Origin, error: &Error) -> Problem {
    let what = format!("the request to {} failed: {error}", origin.url());
    Problem::new(what, cx.target.connection_fix(origin.port, "check the server's log"))
}

/// The path of a probe, by which a node keeps the probe out of its lists of requests.
pub(super) const PROBE_PATH: &str = "/pico-doctor";
pub(super) const NEEDS_MTLS: &str =
    "the server requires a client certificate; pass --tls.cert and --tls.key";
