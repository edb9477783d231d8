//! Window functions that depend on the position of a row in its partition, such as `NTILE`, rather than on an aggregate
//! of values.

use std::ops::Range;

use weir_types::graph::Positional;

/// Returns the 1-based bucket of the row at `rank` when `rows` rows are divided into `parts` buckets. If the division
/// is uneven, the first buckets get one extra row.
pub(super) fn ntile(rank: usize, rows: usize, parts: u64) -> i64 {
    let parts = usize::try_from(parts).unwrap_or(usize::MAX);
    let size = rows / parts;
    let longer = rows % parts;
    let part = match rank.checked_sub(longer * (size + 1)) {
        None => rank / (size + 1),
        Some(rest) => longer + rest / size.max(1),
    };
    part as i64 + 1
}

/// Returns PERCENT_RANK or CUME_DIST for the peer rows that occupy the ranks `peers`.
pub(super) fn share(function: Positional, peers: &Range<usize>, rows: usize) -> f64 {
    match function {
        Positional::PercentRank => peers.start as f64 / (rows.max(2) - 1) as f64,
        _ => peers.end as f64 / rows as f64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_parts_have_the_rows_that_are_left_over() {
        let parts = |rows, parts| (0..rows).map(|rank| ntile(rank, rows, parts)).collect::<Vec<_>>();
        assert_eq!(parts(7, 3), [1, 1, 1, 2, 2, 3, 3]);
        assert_eq!(parts(4, 2), [1, 1, 2, 2]);
        assert_eq!(parts(3, u64::MAX), [1, 2, 3]);
    }
}
