//! Decides which missing paths are pages of a single-page app.

use super::target::{Target, WELL_KNOWN};
use pico_core::head::{Fields, elements};

/// Returns whether a request for a missing file gets the app's `index.html`.
///
/// A script, an image or an API call that received HTML with status 200 would fail with a confusing
/// error. The name alone cannot decide, because pages such as `/users/ann.lee` also have dots.
pub(super) fn is_app_page(target: &Target, fields: &Fields) -> bool {
    if target.segments.first().is_some_and(|name| name == WELL_KNOWN) {
        return false;
    }
    let name = target.segments.last().filter(|_| !target.has_trailing_slash);
    let extension = name.and_then(|name| name.rsplit_once('.')).map(|(_, extension)| extension);
    let types = || {
        let ranges = fields.all("accept").flat_map(elements);
        ranges.filter_map(|range| range.split(|byte| *byte == b';').next()).map(<[u8]>::trim_ascii)
    };
    if types().any(|media_type| media_type.eq_ignore_ascii_case(b"text/html")) {
        let is_asset = |extension: &str| {
            ASSET_EXTENSIONS.split(' ').any(|known| extension.eq_ignore_ascii_case(known))
        };
        return !extension.is_some_and(is_asset);
    }
    // Link previews and curl accept any type. So does `fetch`, which has fetch metadata.
    extension.is_none()
        && types().all(|media_type| media_type == b"*/*")
        && fields.get("sec-fetch-dest").is_none()
}

/// The request headers on which [`is_app_page`] depends.
pub(super) const VARY: &str = "accept, sec-fetch-dest";

/// The extensions of files that are never pages of an app.
const ASSET_EXTENSIONS: &str = "js mjs cjs jsx ts tsx css map json wasm webmanifest xml txt csv \
    pdf zip gz png jpg jpeg gif svg ico webp avif bmp woff woff2 ttf otf eot mp3 mp4 ogg wav \
    webm";
