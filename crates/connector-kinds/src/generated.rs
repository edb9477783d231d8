//! Split handling shared by the sources that generate rows. The rows are distributed over the splits, and a split's
//! name encodes its share.

use weir_types::connector::Refusal;
use weir_types::graph::ConnectorSpec;
use weir_types::ids::Parallelism;
use weir_types::snapshot::SplitPosition;
use weir_types::splits::SPLITS_MAX;
use weir_types::time::Millis;
use weir_types::{Error, Result};

/// The maximum estimated size of a generated row.
const ROW_BYTES_MAX: u64 = 128 << 20;

/// Checks the estimated maximum size of a generated row.
///
/// # Errors
/// `INVALID_ARGUMENT` if the row is too large.
pub fn check_row_bytes(bytes: u64) -> Result<()> {
    if bytes > ROW_BYTES_MAX {
        return Err(Error::invalid(format!("a generated row could be larger than {} MiB", ROW_BYTES_MAX >> 20))
            .with_hint("Generate fewer or shorter values."));
    }
    Ok(())
}

/// Parses the index and count from `split-<index>-of-<count>`.
pub(crate) fn parse_share(name: &str) -> Option<(u64, u64)> {
    let (index, count) = name.strip_prefix("split-")?.split_once("-of-")?;
    let index = index.parse().ok()?;
    let count = count.parse().ok()?;
    (index < count && count <= SPLITS_MAX).then_some((index, count))
}

/// Returns a generator's number of splits: the `splits` option, or one per subtask by default.
pub(crate) fn shares(table: &ConnectorSpec, parallelism: Parallelism) -> Result<u64> {
    let count = table.integer("splits", u64::from(parallelism.get()))?;
    if count == 0 || count > SPLITS_MAX {
        return Err(Error::invalid(format!("option 'splits' must be between 1 and {SPLITS_MAX}, not {count}")));
    }
    Ok(count)
}

/// Returns a split positioned at offset 0.
pub(crate) fn split(name: String, end: Option<u64>) -> SplitPosition {
    SplitPosition::new(name, 0, end)
}

/// Returns the total rate of all splits, in rows per second.
///
/// # Errors
/// `INVALID_ARGUMENT` unless the rate is a positive integer.
pub fn rows_per_second(table: &ConnectorSpec) -> Result<u64, Refusal> {
    const KEY: &str = "rows-per-second";
    match table.integer(KEY, 10_000) {
        Ok(0) => Err(Refusal::of_option(KEY, Error::invalid(format!("option '{KEY}' must be at least 1")))),
        Ok(rate) => Ok(rate),
        Err(error) => Err(Refusal::of_option(KEY, error)),
    }
}

/// One split's share of a generated table. Split `index` has every `count`th row, so that even a low-rate table
/// produces rows in all subtasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowShare {
    /// The zero-based index of the split.
    pub index: u64,
    /// The number of splits.
    pub count: u64,
    /// The job's creation time, at which row 0 is due. It is part of the split's name, so it survives failures.
    pub since: Millis,
}

impl RowShare {
    /// Returns the initial splits of a job created at `now`. `rows` is the table's row count, or `None` if it is
    /// unbounded.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if an option is out of range.
    pub fn all(
        table: &ConnectorSpec,
        parallelism: Parallelism,
        now: Millis,
        rows: Option<u64>,
    ) -> Result<Vec<SplitPosition>> {
        let count = shares(table, parallelism)?;
        let share = |index| {
            let share = Self { index, count, since: now };
            split(share.name(), rows.map(|rows| share.rows_before(rows)))
        };
        Ok((0..count).map(share).collect())
    }

    /// Returns the split's name, `split-<index>-of-<count>-since-<ms>`.
    pub fn name(self) -> String {
        format!("split-{}-of-{}-since-{}", self.index, self.count, self.since.0)
    }

    /// Parses a split name.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the name does not have the format of [`RowShare::name`].
    pub fn parse(name: &str) -> Result<Self> {
        let parse = || {
            let (share, since) = name.rsplit_once("-since-")?;
            let (index, count) = parse_share(share)?;
            Some(Self { index, count, since: Millis(since.parse().ok()?) })
        };
        parse().ok_or_else(|| Error::invalid(format!("{name:?} is not a split of generated rows")))
    }

    /// Returns the table-wide row number of the row at `position` in this split.
    pub fn row_number(self, position: u64) -> u64 {
        position.saturating_mul(self.count).saturating_add(self.index)
    }

    /// Returns how many of the table's first `rows` rows belong to this split.
    pub fn rows_before(self, rows: u64) -> u64 {
        rows.saturating_sub(self.index).div_ceil(self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_own_every_row_once() {
        let since = Millis(1_700_000_000_000);
        for (count, rows) in [(1, 10), (3, 10), (4, 2), (7, 7), (5, 0)] {
            let splits = (0..count).map(|index| RowShare { index, count, since });
            let mut owned: Vec<u64> = splits
                .flat_map(|split| (0..split.rows_before(rows)).map(move |position| split.row_number(position)))
                .collect();
            owned.sort_unstable();
            assert_eq!(owned, (0..rows).collect::<Vec<_>>(), "{count} splits of {rows}");
        }
        let split = RowShare { index: 2, count: 3, since };
        assert_eq!(split.name(), "split-2-of-3-since-1700000000000");
        assert_eq!(RowShare::parse(&split.name()).unwrap(), split);
        assert!(RowShare::parse("split-2-of-3").is_err() && RowShare::parse("split-3-of-3-since-1").is_err());
        let table = ConnectorSpec { kind: crate::datagen::KIND, options: Default::default() };
        let splits = RowShare::all(&table, Parallelism::new(2).unwrap(), since, Some(5)).unwrap();
        assert_eq!(splits.iter().map(|split| split.end).collect::<Vec<_>>(), [Some(3), Some(2)]);
    }
}
