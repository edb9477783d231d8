//! What sources that make their rows have in common: they deal them out to splits, each of which knows its share by its name.

use weir_types::connector::Refusal;
use weir_types::graph::ConnectorSpec;
use weir_types::ids::Parallelism;
use weir_types::snapshot::SplitPosition;
use weir_types::splits::SPLITS_MAX;
use weir_types::time::Millis;
use weir_types::{Error, Result};

/// Index and count of `split-<index>-of-<count>`.
pub(crate) fn parse_share(name: &str) -> Option<(u64, u64)> {
    let (index, count) = name.strip_prefix("split-")?.split_once("-of-")?;
    let index = index.parse().ok()?;
    let count = count.parse().ok()?;
    (index < count && count <= SPLITS_MAX).then_some((index, count))
}

/// How many splits a generator has: the option `splits`, or one per subtask.
pub(crate) fn shares(table: &ConnectorSpec, parallelism: Parallelism) -> Result<u64> {
    let count = table.integer("splits", u64::from(parallelism.get()))?;
    if count == 0 || count > SPLITS_MAX {
        return Err(Error::invalid(format!("option 'splits' must be between 1 and {SPLITS_MAX}, not {count}")));
    }
    Ok(count)
}

/// A split at its beginning.
pub(crate) fn split(name: String, end: Option<u64>) -> SplitPosition {
    SplitPosition::new(name, 0, end)
}

/// Rows a second, over all splits.
///
/// # Errors
/// `INVALID_ARGUMENT` if there would be none.
pub fn rows_per_second(table: &ConnectorSpec) -> Result<u64, Refusal> {
    const KEY: &str = "rows-per-second";
    match table.integer(KEY, 10_000) {
        Ok(0) => Err(Refusal::of_option(KEY, Error::invalid(format!("option '{KEY}' must be at least 1")))),
        Ok(rate) => Ok(rate),
        Err(error) => Err(Refusal::of_option(KEY, error)),
    }
}

/// One share of a table's rows: split `index` of `count` has every `count`th row, so that the few rows of a slow table come
/// from all subtasks too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowShare {
    /// Which share, from 0.
    pub index: u64,
    /// Of how many.
    pub count: u64,
    /// When the job was created. Row 0 is due then, and as this is in the split's name, it stays so whatever breaks.
    pub since: Millis,
}

impl RowShare {
    /// All splits at their beginnings, for a job that is created now, of a table with so many rows; none: without end.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for options out of range.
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

    /// The split's name, `split-<index>-of-<count>-since-<ms>`.
    pub fn name(self) -> String {
        format!("split-{}-of-{}-since-{}", self.index, self.count, self.since.0)
    }

    /// The split of this name.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if it is not a name that [`RowShare::name`] gives.
    pub fn parse(name: &str) -> Result<Self> {
        let parse = || {
            let (share, since) = name.rsplit_once("-since-")?;
            let (index, count) = parse_share(share)?;
            Some(Self { index, count, since: Millis(since.parse().ok()?) })
        };
        parse().ok_or_else(|| Error::invalid(format!("{name:?} is not a split of generated rows")))
    }

    /// The number, among all rows, of the split's row `position`.
    pub fn row_number(self, position: u64) -> u64 {
        position.saturating_mul(self.count).saturating_add(self.index)
    }

    /// How many of the first `rows` rows of the table belong to the split.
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
