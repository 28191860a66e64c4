//! A minimal browser: it navigates, keeps cookies per host, and follows the redirects of a login.

use super::provider::Provider;
use pico_support::e2e::{Client, Response, Server};
use std::collections::BTreeMap;
use std::fmt::Write as _;

#[derive(Default)]
pub(super) struct Visitor {
    cookies: BTreeMap<String, BTreeMap<String, String>>,
}

impl Visitor {
    /// Logs in at `url`, and returns the last response. The requests alternate between `nodes`.
    #[track_caller]
    pub(super) fn log_in(&mut self, nodes: &[&Server], provider: &Provider, url: &str) -> Response {
        let callback = provider.authorize(&self.start(nodes[0], url));
        self.follow(nodes, &callback)
    }

    /// Starts a login at `url`, and returns the authorization URL.
    #[track_caller]
    pub(super) fn start(&mut self, node: &Server, url: &str) -> String {
        let response = self.get(node, url);
        let location = response.head.get("location");
        location.unwrap_or_else(|| panic!("{}{}", response.head.text(), response.text())).into()
    }

    /// Follows redirects from `url`, beginning at the last of `nodes`.
    #[track_caller]
    pub(super) fn follow(&mut self, nodes: &[&Server], url: &str) -> Response {
        let mut url = url.to_owned();
        for node in nodes.iter().rev().cycle().take(5) {
            let response = self.get(node, &url);
            match response.head.get("location") {
                Some(path) if path.starts_with('/') => {
                    url = format!("https://{}{path}", split(&url).0);
                }
                Some(location) => url = location.into(),
                None => return response,
            }
        }
        panic!("too many redirects, the last to {url}");
    }

    pub(super) fn get(&mut self, node: &Server, url: &str) -> Response {
        let response = self.send(node, url, NAVIGATION).response("GET");
        let jar = self.cookies.entry(split(url).0.into()).or_default();
        for cookie in response.head.all("set-cookie") {
            let pair = cookie.split(';').next().and_then(|pair| pair.split_once('='));
            jar.extend(pair.map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
        jar.retain(|_, value| !value.is_empty());
        response
    }

    /// Sends a GET request with the host's cookies and the header lines `headers`.
    pub(super) fn send(&self, node: &Server, url: &str, headers: &str) -> Client {
        let (host, target) = split(url);
        let mut head = format!("GET /{target} HTTP/1.1\r\nhost: {host}\r\n{headers}cookie: own=1");
        for (name, value) in self.cookies.get(host).into_iter().flatten() {
            write!(head, "; {name}={value}").expect("a string accepts text");
        }
        let mut client = node.client();
        client.send(head + "\r\n\r\n").expect("the write succeeds");
        client
    }
}

/// Returns the host of a URL, and what follows the slash after it.
#[track_caller]
fn split(url: &str) -> (&str, &str) {
    let parts = url.strip_prefix("https://").and_then(|rest| rest.split_once('/'));
    parts.unwrap_or_else(|| panic!("{url} is not a URL of the cluster"))
}

pub(super) const NAVIGATION: &str = "accept: text/html\r\nsec-fetch-mode: navigate\r\n\
    sec-fetch-dest: document\r\nsec-fetch-site: none\r\n";
