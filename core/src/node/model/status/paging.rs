//! Cursor-based pagination for the lists of the status API.

use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::routing::RouteKey;

/// The pagination parameters of a list query.
#[derive(Clone, Debug)]
#[doc(alias = "Pagination")]
pub(crate) struct Paging {
    /// The `next` cursor of the previous page, or `None` for the first page.
    pub(crate) after: Option<String>,
    /// The maximum number of items in the page. At least 1.
    pub(crate) limit: usize,
}

/// The position of a tunnel in the list of tunnels: its endpoint, worker and connection number.
pub(crate) type TunnelKey = (RouteKey, WorkerId, u64);

impl Paging {
    /// The default page size.
    pub(crate) const USUAL: usize = 100;
    /// The maximum page size. Even with the longest possible items, such a page fits the size limit
    /// for responses between nodes.
    pub(crate) const MOST: usize = 1_000;

    /// Returns the items of the page, and the cursor for the next page if there is one. `items`
    /// must yield, in order, all items after the previous page, or at least `limit + 1` of them.
    pub(crate) fn page<T>(
        &self,
        items: impl Iterator<Item = T>,
        cursor: impl Fn(&T) -> String,
    ) -> (Vec<T>, Option<String>) {
        let mut items: Vec<T> = items.take(self.limit.saturating_add(1)).collect();
        if items.len() <= self.limit {
            return (items, None);
        }
        items.pop();
        let next = items.last().map(cursor);
        (items, next)
    }
}

pub(crate) fn tunnel_cursor((endpoint, worker, number): &TunnelKey) -> String {
    format!("{}:{}:{number}", endpoint.encode(), worker.0)
}

pub(crate) fn parse_tunnel_cursor(after: &str) -> Option<TunnelKey> {
    let (endpoint, rest) = after.split_once(':')?;
    let (worker, number) = rest.split_once(':')?;
    let endpoint = endpoint.parse().ok()?;
    Some((endpoint, WorkerId(worker.parse().ok()?), number.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_page_has_no_next_cursor() {
        let page = |from, limit| Paging { after: None, limit }.page(from..5, i32::to_string);
        assert_eq!(page(0, 2), (vec![0, 1], Some("1".into())));
        assert_eq!(page(2, 2), (vec![2, 3], Some("3".into())));
        assert_eq!(page(4, 2), (vec![4], None));
        assert_eq!(page(0, 5).1, None);
        assert_eq!(page(5, 5), (Vec::new(), None));
    }
}
