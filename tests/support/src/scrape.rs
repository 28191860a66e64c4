//! Parses the Prometheus text format that a node serves at `/metrics`.

use std::collections::{BTreeMap, BTreeSet};

/// A metric family, as described by its `HELP` and `TYPE` lines and its samples.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Family {
    /// The metric name.
    pub name: String,
    /// The metric type, such as `counter`.
    pub kind: String,
    /// The text of the `HELP` line.
    pub help: String,
    /// The names of the labels on the family's samples, except `le`.
    pub labels: BTreeSet<String>,
}

/// Returns the metric families of a scrape, in order of appearance.
pub fn families(text: &str) -> Vec<Family> {
    let mut families: Vec<Family> = Vec::new();
    for line in text.lines() {
        if let Some((name, help)) = line.strip_prefix("# HELP ").and_then(|l| l.split_once(' ')) {
            let (name, help) = (name.to_owned(), help.to_owned());
            families.push(Family { name, kind: String::new(), help, labels: BTreeSet::new() });
        } else if let Some(last) = families.last_mut() {
            if let Some((_, kind)) = line.strip_prefix("# TYPE ").and_then(|l| l.split_once(' ')) {
                kind.clone_into(&mut last.kind);
            } else if !line.starts_with('#') {
                assert!(
                    line.starts_with(&last.name),
                    "the sample {line:?} is not in the family {}",
                    last.name
                );
                last.labels.extend(labels(line).map(str::to_owned).filter(|label| label != "le"));
            }
        }
    }
    families
}

/// Returns the samples of a scrape that have integer values, keyed by metric name and labels.
pub fn samples(text: &str) -> BTreeMap<String, u64> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let sample = |line: &str| {
        let (name, value) = line.rsplit_once(' ')?;
        Some((name.to_owned(), value.parse().ok()?))
    };
    lines.filter_map(sample).collect()
}

/// Returns the sum of all samples of the metric `name`, regardless of their labels.
pub fn sum(samples: &BTreeMap<String, u64>, name: &str) -> u64 {
    let of = |key: &str| key.split('{').next() == Some(name);
    samples.iter().filter(|(key, _)| of(key)).map(|(_, value)| value).sum()
}

/// Returns the label names of a sample. Assumes that label values contain no commas, which is true
/// of Pico's metrics.
fn labels(line: &str) -> impl Iterator<Item = &str> {
    let within = line.split_once('{').and_then(|(_, rest)| rest.split_once('}'));
    let pairs = within.map_or("", |(pairs, _)| pairs).split(',');
    pairs.filter_map(|pair| pair.split_once('=')).map(|(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scrape_is_parsed_into_families_and_samples() {
        let text = "# HELP a_total What it is.\n# TYPE a_total counter\na_total{x=\"1\"} 2\n\
            a_total{x=\"2\",y=\"\"} 3\n# HELP b Other.\n# TYPE b gauge\nb 0.5\n";
        let families = families(text);
        assert_eq!(families.len(), 2);
        assert_eq!(
            (families[0].kind.as_str(), families[0].help.as_str()),
            ("counter", "What it is.")
        );
        assert_eq!(families[0].labels, BTreeSet::from(["x".to_owned(), "y".to_owned()]));
        let samples = samples(text);
        assert_eq!((sum(&samples, "a_total"), samples.contains_key("b")), (5, false));
    }
}
