//! Cursor-based pagination for the lists of the status API.

use crate::basics::prelude::*;

/// The pagination parameters of a list query.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(alias = "Pagination")]
pub struct Paging {
    /// The `next` cursor of the previous page, or `None` for the first page.
    pub after: Option<String>,
    /// The maximum number of items in the page. At least 1.
    pub limit: usize,
}

impl Paging {
    /// The default page size.
    pub const USUAL: usize = 100;
    /// The maximum page size. Even with the longest possible items, such a page fits the size limit
    /// for responses between nodes.
    pub const MOST: usize = 1_000;
}

impl Default for Paging {
    fn default() -> Self {
        Self { after: None, limit: Self::USUAL }
    }
}

/// One page of a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listing<T> {
    /// The number of items in the whole list.
    pub total: usize,
    /// The items of this page, in list order.
    pub items: Vec<T>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<String>,
    /// The number of workers that did not reply in time. Their items are missing.
    pub silent: u16,
}

/// Builds one page of a list. `items` must yield, in order, all items after the previous page, or
/// at least `limit + 1` of them.
pub(in crate::node) fn listing<T>(
    total: usize,
    items: impl Iterator<Item = T>,
    limit: usize,
    cursor: impl Fn(&T) -> String,
) -> Listing<T> {
    let mut items: Vec<T> = items.take(limit.saturating_add(1)).collect();
    let more = items.len() > limit;
    items.truncate(limit);
    let next = items.last().filter(|_| more).map(cursor);
    Listing { total, items, next, silent: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_page_has_no_next_cursor() {
        let piece = |from, limit| listing(5, from..5, limit, |at: &i32| at.to_string());
        assert_eq!(piece(0, 2).next.as_deref(), Some("1"));
        assert_eq!(piece(2, 2).next.as_deref(), Some("3"));
        let last = piece(4, 2);
        assert_eq!((last.items.as_slice(), last.next), (&[4][..], None));
        assert_eq!(piece(0, 5).next, None);
        assert_eq!(piece(5, 5).items, [0_i32; 0]);
    }
}
