//! Indexes that find the rules for a name without visiting every rule.

use crate::access::auth::EndpointPattern;
use crate::basics::prelude::*;

/// A map that finds the keys with which a text begins or ends. A search takes one lookup for each
/// distinct key length.
#[derive(Clone, Default, Debug)]
pub struct AffixMap<T> {
    values: BTreeMap<String, T>,
    lengths: BTreeSet<usize>,
}

impl<T> AffixMap<T> {
    /// Returns the value of `key`, which `make` creates if the key is new.
    pub fn entry(&mut self, key: &str, make: impl FnOnce() -> T) -> &mut T {
        self.lengths.insert(key.len());
        self.values.entry(key.into()).or_insert_with(make)
    }

    /// Iterates over the prefixes of `text` that are keys, with the value and the rest of the text.
    pub fn prefixes<'a>(&'a self, text: &'a str) -> impl Iterator<Item = (&'a T, &'a str)> {
        self.lengths.range(..=text.len()).filter_map(move |length| {
            let (prefix, rest) = text.split_at_checked(*length)?;
            Some((self.values.get(prefix)?, rest))
        })
    }

    /// Iterates over the values of the suffixes of `text` that are keys.
    pub(super) fn suffixes<'a>(&'a self, text: &'a str) -> impl Iterator<Item = &'a T> {
        let lengths = self.lengths.range(..=text.len());
        lengths.filter_map(move |length| self.values.get(text.get(text.len() - length..)?))
    }
}

/// Finds the first match in a list of endpoint patterns.
#[derive(Clone, Default, Debug)]
pub struct PatternIndex {
    /// The positions of the patterns without a wildcard.
    exact: BTreeMap<String, usize>,
    /// The positions of the other patterns, by the text before and then after the wildcard.
    wildcards: AffixMap<AffixMap<usize>>,
    len: usize,
}

impl PatternIndex {
    /// Appends a pattern to the list.
    pub fn push(&mut self, pattern: &EndpointPattern) {
        let position = self.len;
        self.len += 1;
        if let Some((front, back)) = pattern.as_str().split_once('*') {
            self.wildcards.entry(front, AffixMap::default).entry(back, || position);
        } else {
            self.exact.entry(pattern.as_str().into()).or_insert(position);
        }
    }

    /// Returns the position of the first pattern that matches an endpoint ID. If `text` is itself a
    /// pattern, finds the first pattern that [covers](EndpointPattern::covers) it.
    pub fn first_match(&self, text: &str) -> Option<usize> {
        self.first_wildcard_match(text).into_iter().chain(self.exact.get(text).copied()).min()
    }

    /// Like [`first_match`](Self::first_match), but ignores the patterns without a wildcard.
    pub(super) fn first_wildcard_match(&self, text: &str) -> Option<usize> {
        // No key contains a `*`, so a wildcard in `text` can only be matched by another wildcard.
        self.wildcards.prefixes(text).flat_map(|(backs, rest)| backs.suffixes(rest)).min().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn the_index_agrees_with_a_linear_search() {
        let texts = "aba ab*ba a*a ab* *ba b a*b aa a b*a *a a* ab abba ba* * ba";
        let all: Vec<_> =
            texts.split(' ').map(|text| EndpointPattern::parse(text).unwrap()).collect();
        for start in 0..all.len() {
            let mut index = PatternIndex::default();
            let mut list = Vec::new();
            for next in all.iter().cycle().skip(start).take(all.len() + 2) {
                index.push(next);
                list.push(next);
                for wanted in &all {
                    let first = list.iter().position(|pattern| pattern.covers(wanted));
                    assert_eq!(index.first_match(wanted.as_str()), first, "{wanted:?} in {list:?}");
                }
            }
        }
    }
}
