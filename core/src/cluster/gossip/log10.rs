//! Integer logarithms from a lookup table, so that results are identical on every platform.

/// Returns approximately 1,000 · log10(n), rounded down, or 0 if `n` is 0.
pub(super) fn log10_milli(n: usize) -> u32 {
    let mut rest = n;
    let mut whole = 0;
    while rest >= 10_000 {
        rest /= 10;
        whole += 1_000;
    }
    let rest = u32::try_from(rest).expect("the loop reduced the value below 10,000");
    // Interpolate linearly between table entries, which is accurate enough for timeouts.
    let at = LOG10_TABLE.partition_point(|(from, _)| *from <= rest);
    let Some((low, value)) = at.checked_sub(1).and_then(|at| LOG10_TABLE.get(at)) else { return 0 };
    let next = LOG10_TABLE.get(at).unwrap_or(&(10_000, 4_000));
    whole + value + (rest - low) * (next.1 - value) / (next.0 - low).max(1)
}

/// Returns the number of decimal digits in `n`: ceil(log10(n + 1)), and at least 1.
pub(super) fn decimal_digits(n: usize) -> u64 {
    n.checked_ilog10().map_or(1, |below| u64::from(below) + 1)
}

/// Lookup table of (n, 1,000 · log10(n)) pairs.
const LOG10_TABLE: [(u32, u32); 29] = [
    (1, 0),
    (2, 301),
    (3, 477),
    (4, 602),
    (5, 698),
    (6, 778),
    (7, 845),
    (8, 903),
    (9, 954),
    (10, 1_000),
    (15, 1_176),
    (20, 1_301),
    (30, 1_477),
    (40, 1_602),
    (50, 1_698),
    (70, 1_845),
    (100, 2_000),
    (150, 2_176),
    (200, 2_301),
    (300, 2_477),
    (500, 2_698),
    (700, 2_845),
    (1_000, 3_000),
    (1_500, 3_176),
    (2_000, 3_301),
    (3_000, 3_477),
    (5_000, 3_698),
    (7_000, 3_845),
    (9_999, 3_999),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integer_log10_is_monotonic_and_accurate() {
        let mut before = 0;
        for n in 1..20_000_usize {
            let got = log10_milli(n);
            assert!(got >= before, "{n}");
            before = got;
            let exact = f64::from(u32::try_from(n).unwrap()).log10() * 1_000.0;
            let off = (f64::from(got) - exact).abs();
            assert!(off < 25.0, "{n}: {got} and not {exact}");
        }
    }

    #[test]
    fn decimal_digits_are_counted() {
        let cases = [(0, 1), (1, 1), (9, 1), (10, 2), (99, 2), (100, 3), (999, 3), (1_000, 4)];
        for (n, expected) in cases {
            assert_eq!(decimal_digits(n), expected, "{n}");
        }
    }
}
