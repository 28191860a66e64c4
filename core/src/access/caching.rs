//! Keeps shared caches from serving a restricted response to other clients (`spec/access.md`).

use crate::basics::prelude::*;
use crate::protocols::head::{ResponseHead, elements};

/// Marks a final response as private. The service does not know Pico's restrictions, and a cache
/// treats neither addresses nor cookies as credentials.
pub(crate) fn disable_shared_caching(head: &mut ResponseHead) {
    if head.status.is_informational() {
        return;
    }
    let fields = &mut head.fields;
    fields.retain(|name, _| !overrides_cache_control(name));
    if fields.get("cache-control").is_none() {
        return fields.push(b"Cache-Control", PRIVATE);
    }
    let directives = fields.all("cache-control").flat_map(elements);
    let kept = directives.filter(|directive| !addresses_shared_caches(directive));
    // Some caches read only one header, and a stray quote would hide a later directive.
    let value = [PRIVATE].into_iter().chain(kept).collect::<Vec<_>>().join(&b", "[..]);
    fields.set(b"Cache-Control", &value);
}

/// Forbids every cache to store a final response, including those that ignore `Vary`.
pub(crate) fn disable_caching(head: &mut ResponseHead) {
    if !head.status.is_informational() {
        head.fields.retain(|name, _| !overrides_cache_control(name));
        head.fields.set(b"Cache-Control", b"private, no-store");
    }
}

/// Returns whether some cache prefers this header, such as `CDN-Cache-Control` (RFC 9213).
fn overrides_cache_control(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"surrogate-control")
        || name.eq_ignore_ascii_case(b"edge-control")
        || name.eq_ignore_ascii_case(b"x-accel-expires")
        || name.last_chunk::<14>().is_some_and(|end| end.eq_ignore_ascii_case(b"-cache-control"))
}

/// This includes `private`, which allows storing the body if it lists headers (RFC 9111, section
/// 5.2.2.7).
fn addresses_shared_caches(directive: &[u8]) -> bool {
    let name = directive.split(|byte| *byte == b'=').next().unwrap_or_default().trim_ascii();
    [PRIVATE, b"public", b"s-maxage"].iter().any(|known| name.eq_ignore_ascii_case(known))
}

const PRIVATE: &[u8] = b"private";
