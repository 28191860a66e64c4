//! Measures how the cost of a request scales with load, and produces a table and a chart for the
//! docs.

use crate::play::{Scale, Scenario};
use crate::{Result, measure};
use std::fmt::Write as _;
use std::fs;

/// One dimension of background load, such as the number of endpoints.
pub(crate) struct Dimension {
    /// The dimension's name on the command line and in the output.
    name: &'static str,
    /// The sizes at which the dimension is measured.
    counts: &'static [usize],
    set: fn(&mut Scale) -> &mut usize,
}

/// All measured dimensions.
pub(crate) const DIMENSIONS: [Dimension; 6] = [
    Dimension { name: "endpoints", counts: &[1, 100, 10_000, 100_000], set: |s| &mut s.endpoints },
    Dimension { name: "tunnels", counts: &[1, 100, 1_000, 20_000], set: |s| &mut s.tunnels },
    Dimension { name: "calls", counts: &[1, 10, 100, 1_000], set: |s| &mut s.calls },
    Dimension { name: "clients", counts: &[1, 100, 1_000, 50_000], set: |s| &mut s.connections },
    Dimension { name: "nodes", counts: &[1, 10, 100, 1_000], set: |s| &mut s.nodes },
    Dimension { name: "fields", counts: &[1, 10, 50, 100], set: |s| &mut s.fields },
];

/// Parses an argument such as `endpoints=100` into a small request with that background load.
pub(crate) fn kind(text: &str) -> Option<Scenario> {
    let (name, count) = text.split_once('=')?;
    let dimension = DIMENSIONS.iter().find(|dimension| dimension.name == name)?;
    let mut scale = Scale::default();
    *(dimension.set)(&mut scale) = count.parse().ok()?;
    Some(Scenario::with_load(scale))
}

/// Measures every dimension, prints a table and writes the chart.
pub(crate) fn show() -> Result<()> {
    let mut lines = Vec::new();
    for Dimension { name, counts, .. } in &DIMENSIONS {
        let points = counts.iter().map(|count| Ok((*count, measure(&format!("{name}={count}"))?)));
        let points = points.collect::<Result<Vec<_>>>()?;
        let told = points.iter().map(|(count, cost)| format!("{count}: {cost}"));
        println!("{name:<10} {}", told.collect::<Vec<_>>().join("   "));
        lines.push((*name, points));
    }
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/growth.svg");
    Ok(fs::write(file, draw(&lines)?)?)
}

/// Renders an SVG chart with one line per dimension. The x axis is the size, on a logarithmic
/// scale, and the y axis is instructions per request.
#[expect(clippy::cast_precision_loss, reason = "chart coordinates need little precision")]
fn draw(lines: &[(&str, Vec<(usize, u64)>)]) -> Result<String> {
    let most = lines.iter().flat_map(|(_, points)| points).map(|(_, cost)| *cost).max();
    let top = most.unwrap_or(1).next_multiple_of(STEP);
    let x = |count: usize| 60.0 + 100.0 * (count as f64).log10();
    let y = |cost: u64| 280.0 - 250.0 * cost as f64 / top as f64;
    let mut out = String::from(HEAD);
    for cost in (0..=top / STEP).map(|line| line * STEP) {
        let (y, thousands) = (y(cost), cost / 1_000);
        writeln!(out, r##"<path d="M60 {y:.0}H560" stroke="#8884"/>"##)?;
        writeln!(out, r#"<text x="52" y="{:.0}" text-anchor="end">{thousands}k</text>"#, y + 4.0)?;
    }
    for (power, label) in ["1", "10", "100", "1,000", "10,000", "100,000"].iter().enumerate() {
        let x = 60 + 100 * power;
        writeln!(out, r#"<text x="{x}" y="300" text-anchor="middle">{label}</text>"#)?;
    }
    for (at, ((name, points), colour)) in lines.iter().zip(COLOURS).enumerate() {
        let path = points.iter().map(|(count, cost)| format!("{:.1} {:.1}", x(*count), y(*cost)));
        let path = path.collect::<Vec<_>>().join("L");
        writeln!(out, r#"<path d="M{path}" stroke="{colour}" stroke-width="2"/>"#)?;
        let down = 40 + 18 * at;
        writeln!(out, r#"<text x="580" y="{down}" style="fill:{colour}">{name}</text>"#)?;
    }
    Ok(out + "</svg>\n")
}

/// The number of instructions between two grid lines of the chart.
const STEP: u64 = 50_000;
const COLOURS: [&str; 6] = ["#2a78d6", "#1baf7a", "#eda100", "#008300", "#4a3aa7", "#e34948"];
const HEAD: &str = r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 650 310" fill="none" font-family="sans-serif" font-size="12">
<style>text{fill:#777}</style>
"#;
