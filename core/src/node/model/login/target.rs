//! The page to which a browser returns after a login.

use super::flow::{LOGIN_PATH, LOGOUT_PATH, percent_encode_url};
use super::session::decode_string;
use super::site::{Site, can_redirect};
use crate::access::login::query;
use crate::basics::prelude::*;
use crate::basics::varint::{self, Cursor};
use crate::protocols::head::RequestHead;

/// A path and query. It starts with a slash, so appending it to an origin cannot change the host.
#[derive(Clone, Debug)]
pub(crate) struct ReturnTarget(String);

impl ReturnTarget {
    /// Returns the page that a navigation loads or, for a form, the page that contains the form.
    pub(crate) fn from_navigation(head: &RequestHead, site: &Site) -> Self {
        if can_redirect(head) {
            Self::new(head.origin_form())
        } else {
            Self::from_referrer(head, site)
        }
    }

    /// Returns the page that a request to log in or out names, or else the page that it comes from.
    pub(crate) fn from_query_or_referrer(head: &RequestHead, query: &[u8], site: &Site) -> Self {
        query::single_value(query, RETURN_PARAMETER)
            .map_or_else(|| Self::from_referrer(head, site), |page| Self::new(page.as_bytes()))
    }

    fn from_referrer(head: &RequestHead, site: &Site) -> Self {
        let url = head.fields.get("referer").unwrap_or_default();
        Self::new(url.strip_prefix(site.origin.as_bytes()).unwrap_or_default())
    }

    fn new(target: &[u8]) -> Self {
        let path = target.split(|byte| *byte == b'?').next().unwrap_or_default();
        // Returning to one of these paths would repeat or undo the login.
        let is_own =
            [LOGIN_PATH, LOGOUT_PATH].iter().any(|own_path| path.starts_with(own_path.as_bytes()));
        let fits = |page: &String| !is_own && page.starts_with('/') && page.len() <= LENGTH_MAX;
        Self(
            [target, path]
                .into_iter()
                .map(percent_encode_url)
                .find(fits)
                .unwrap_or_else(|| "/".into()),
        )
    }

    pub(super) fn url(&self, site: &Site) -> String {
        format!("{}{}", site.origin, self.0)
    }

    /// Returns the URL of a login that ends at this page. It is relative if `origin` is empty.
    pub(crate) fn login_url(&self, origin: &str) -> String {
        match self.0.as_str() {
            "/" => format!("{origin}{LOGIN_PATH}"),
            page => format!("{origin}{LOGIN_PATH}?{}", query::encode([(RETURN_PARAMETER, page)])),
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        varint::put_length_prefixed(out, self.0.as_bytes());
    }

    pub(super) fn decode(from: &mut Cursor<'_>) -> Option<Self> {
        decode_string(from).map(Self)
    }
}

const RETURN_PARAMETER: &str = "return";
/// The target travels in `state`, and providers limit the length of their URLs.
const LENGTH_MAX: usize = 1_024;
