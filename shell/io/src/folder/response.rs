//! Chooses the response to a request for a folder.

use super::conditions::{ResponseSelection, Validators, select_response};
use super::listing::Listing;
use super::root::{OpenFile, Root, ServableEntry, change_time};
use super::target::Target;
use super::{Site, fallback};
use http::StatusCode;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use pico_core::Reason;
use pico_core::head::Fields;
use pico_core::internal::agent::{ERROR_HEADER, error_body};
use std::io::{self, ErrorKind};
use std::ops::Range;

/// A request whose body, if it has one, is ignored.
pub(super) struct Request {
    pub(super) method: String,
    pub(super) target: String,
    pub(super) fields: Fields,
}

impl Request {
    /// Returns the ID that the node has given the request.
    fn id(&self) -> &str {
        self.fields.get("x-request-id").and_then(|id| str::from_utf8(id).ok()).unwrap_or_default()
    }
}

/// A response, without the headers that every response has.
pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Body,
}

/// The content of a response.
pub(super) enum Body {
    /// The response has neither content nor a length.
    None,
    Text(String),
    File(OpenFile, Range<u64>),
    /// A placeholder for the result of [`Response::for_listing`], with the request's ID.
    Listing(Box<Listing>, String),
}

impl Response {
    /// Creates the response to `request` from a folder. `root` is `None` if the folder is missing.
    pub(super) fn for_request(request: &Request, site: &Site, root: Option<&Root>) -> Self {
        if !matches!(request.method.as_str(), "GET" | "HEAD") {
            return Self::error(Reason::MethodNotAllowed, request.id())
                .with_header("allow", "GET, HEAD");
        }
        let target = match &site.mount_prefix {
            Some(prefix) => Target::parse_below(prefix, &request.target),
            None => Target::parse(&request.target),
        };
        // With 404, crawlers and sync clients would conclude that the files were deleted.
        let Some(root) = root else {
            return Self::error(Reason::FolderUnavailable, request.id());
        };
        let response = match target {
            None => not_found(root),
            Some(target) => match look_up(request, site, root, &target) {
                Err(error) if reason_for_error(&error) == Reason::NotFound => {
                    respond_missing(request, site, root, &target)
                }
                other => other,
            },
        };
        response.unwrap_or_else(|error| Self::error(reason_for_error(&error), request.id()))
    }

    /// Reads a directory, which can take long, and creates the response that lists it.
    pub(super) fn for_listing(listing: &Listing, request_id: &str) -> Self {
        match listing.render() {
            Ok(page) => Self::text(StatusCode::OK, HTML_TYPE, page),
            Err(error) => Self::error(reason_for_error(&error), request_id),
        }
    }

    /// Creates a response whose body only repeats its status.
    pub(super) fn from_status(status: StatusCode) -> Self {
        Self::text(status, "text/plain; charset=utf-8", format!("{status}\n"))
    }

    /// Creates a JSON error, which the node replaces with its error page for a browser.
    fn error(reason: Reason, request_id: &str) -> Self {
        let codes = reason.codes();
        let status = StatusCode::from_u16(codes.status).expect("every reason has a valid status");
        Self::text(status, "application/json", error_body(&reason, codes.code, request_id))
            .with_header(ERROR_HEADER, codes.code)
    }

    fn text(status: StatusCode, content_type: &str, text: String) -> Self {
        Self::new(status, Body::Text(text)).with_header("content-type", content_type)
    }

    const fn new(status: StatusCode, body: Body) -> Self {
        Self { status, headers: Vec::new(), body }
    }

    fn with_header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }
}

/// Responds with the file, the page or the directory that the target names.
fn look_up(request: &Request, site: &Site, root: &Root, target: &Target) -> io::Result<Response> {
    let found = root.find(&target.segments);
    let last = target.segments.split_last().filter(|_| !target.has_trailing_slash);
    if let Some(found) = found.as_ref().ok().filter(|found| found.metadata.is_file()) {
        let (name, _) = last.ok_or(ErrorKind::NotFound)?;
        return serve_file(request, root, found, name);
    }
    let index = found.as_ref().ok().map(|directory| root.find_child(directory, INDEX_PAGE));
    let index = index.filter(|index| match index {
        Ok(index) => index.metadata.is_file(),
        Err(error) => error.kind() != ErrorKind::NotFound,
    });
    if index.is_none() {
        // Site generators write `blog.html` next to a directory `blog` without an index page.
        let page =
            last.and_then(|(name, parents)| root.find_file(parents, &format!("{name}.html")));
        if let Some(page) = page {
            return serve_file(request, root, &page, INDEX_PAGE);
        }
        // A directory of an app's assets must not hide a page with the same name.
        if found.is_ok() && site.spa && root.find_file(&[], INDEX_PAGE).is_some() {
            return Err(ErrorKind::NotFound.into());
        }
    }
    let directory = found?;
    if !target.has_trailing_slash {
        // Relative links in the directory's page need the slash.
        let redirect = Response::from_status(StatusCode::MOVED_PERMANENTLY);
        return Ok(redirect.with_header(
            "location",
            format!("{}{}", site.prefix(), target.with_trailing_slash()),
        ));
    }
    if let Some(index) = index {
        return serve_file(request, root, &index?, INDEX_PAGE);
    }
    let listing = Listing::new(root.clone(), directory, site.prefix(), target);
    Ok(Response::new(StatusCode::OK, Body::Listing(Box::new(listing), request.id().into())))
}

/// Responds to a request for a visible path that does not exist.
fn respond_missing(
    request: &Request,
    site: &Site,
    root: &Root,
    target: &Target,
) -> io::Result<Response> {
    if !site.spa {
        return not_found(root);
    }
    let index =
        root.find_file(&[], INDEX_PAGE).filter(|_| fallback::is_app_page(target, &request.fields));
    let response = index
        .map_or_else(|| not_found(root), |file| serve_file(request, root, &file, INDEX_PAGE))?;
    Ok(response.with_header("vary", fallback::VARY))
}

/// Responds with 404, and with the folder's own page for that status if it has one.
fn not_found(root: &Root) -> io::Result<Response> {
    let page = root.find_file(&[], NOT_FOUND_PAGE).and_then(|page| root.open(&page).ok());
    let (file, metadata) = page.ok_or(ErrorKind::NotFound)?;
    let response = Response::new(StatusCode::NOT_FOUND, Body::File(file, 0..metadata.len()));
    Ok(response.with_header("content-type", HTML_TYPE))
}

/// Responds with a file that was requested as `name`.
fn serve_file(
    request: &Request,
    root: &Root,
    found: &ServableEntry,
    name: &str,
) -> io::Result<Response> {
    let (file, metadata) = root.open(found)?;
    let modified = metadata.modified().ok().and_then(|time| Timestamp::try_from(time).ok());
    let modified = modified.unwrap_or_default();
    let len = metadata.len();
    let etag = format!("\"{:x}-{len:x}\"", change_time(&metadata));
    let version = Validators { etag, modified: modified.as_second(), len };
    let content = |status, range| {
        let response = Response::new(status, Body::File(file, range));
        response
            .with_header("content-type", content_type(name))
            .with_header("accept-ranges", "bytes")
    };
    let mut response = match select_response(&request.fields, request.method == "GET", &version) {
        ResponseSelection::Whole => content(StatusCode::OK, 0..len),
        ResponseSelection::Partial(range) => {
            let described = format!("bytes {}-{}/{len}", range.start, range.end - 1);
            content(StatusCode::PARTIAL_CONTENT, range).with_header("content-range", described)
        }
        ResponseSelection::NotModified => Response::new(StatusCode::NOT_MODIFIED, Body::None),
        ResponseSelection::PreconditionFailed => {
            Response::from_status(StatusCode::PRECONDITION_FAILED)
        }
        ResponseSelection::Unsatisfiable => {
            Response::from_status(StatusCode::RANGE_NOT_SATISFIABLE)
                .with_header("content-range", format!("bytes */{len}"))
        }
    };
    if let Ok(date) = DateTimePrinter::new().timestamp_to_rfc9110_string(&modified) {
        response = response.with_header("last-modified", date);
    }
    Ok(response.with_header("etag", version.etag))
}

/// Returns the media type for a file name. Text is assumed to be UTF-8.
#[cfg(feature = "cli")]
fn content_type(name: &str) -> String {
    // Apple requires this type for a file that has no extension.
    if name == "apple-app-site-association" {
        return "application/json".into();
    }
    match mime_guess::from_path(name).first_raw() {
        Some(text) if text.starts_with("text/") => format!("{text}; charset=utf-8"),
        other => other.unwrap_or(UNKNOWN_TYPE).into(),
    }
}

/// Without the table of media types, the configuration rejects folders.
#[cfg(not(feature = "cli"))]
fn content_type(_: &str) -> String {
    UNKNOWN_TYPE.into()
}

#[expect(clippy::wildcard_enum_match_arm, reason = "`ErrorKind` has dozens of variants")]
fn reason_for_error(error: &io::Error) -> Reason {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::InvalidFilename => {
            Reason::NotFound
        }
        ErrorKind::PermissionDenied => Reason::Forbidden,
        _ => Reason::FolderUnavailable,
    }
}

const INDEX_PAGE: &str = "index.html";
const NOT_FOUND_PAGE: &str = "404.html";
const HTML_TYPE: &str = "text/html; charset=utf-8";
const UNKNOWN_TYPE: &str = "application/octet-stream";
