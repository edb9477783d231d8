//! Applies a [`RowFilter`] while a row is decoded. After a value has ruled the row out, the strings that follow it in the
//! record are validated, but stored as empty strings.

use weir_connector_kinds::formats::row_filter::{FieldRange, RowFilter};
use weir_connector_kinds::row_group_filter::Bound;

use super::columns::Values;
use super::{Column, Columns};

/// The filter's result for the values of the current row so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Open,
    /// The query will drop the row.
    Dropped,
    /// The filter does not apply, because a value of the row was replaced.
    Void,
}

/// The rows in which the query reads a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Demand {
    Always,
    UnlessDropped,
    Never,
}

impl Demand {
    /// Returns whether the current row needs the string.
    #[inline(always)]
    pub(super) fn applies(self, verdict: Verdict) -> bool {
        self == Self::Always || (self == Self::UnlessDropped && verdict != Verdict::Dropped)
    }
}

/// Configures the columns. Fields that they lack, such as those of a Kafka key, are ignored.
pub(super) fn enable(columns: &mut Columns, filter: RowFilter) {
    for (paths, demand) in [(filter.filtered, Demand::UnlessDropped), (filter.unread, Demand::Never)] {
        for path in paths {
            if let Some(column) = find(columns, &path) {
                column.demand = demand;
            }
        }
    }
    for range in filter.ranges {
        if let Some(column) = find(columns, &range.path) {
            column.range = Some(Box::new(range));
        }
    }
}

fn find<'c>(columns: &'c mut Columns, path: &[String]) -> Option<&'c mut Column> {
    let (name, nested) = path.split_first()?;
    let index = columns.place(name)?;
    let column = &mut columns.all[index];
    if nested.is_empty() {
        return Some(column);
    }
    let Values::Rows(fields) = &mut column.values else { return None };
    find(fields, nested)
}

impl Column {
    /// Updates the verdict with the value that was appended last.
    #[inline(always)]
    pub(super) fn apply_filter(&self, verdict: &mut Verdict) {
        if let Some(range) = &self.range
            && *verdict == Verdict::Open
            && self.is_last_outside(range)
        {
            *verdict = Verdict::Dropped;
        }
    }

    /// A NULL satisfies no comparison, so either result is correct for the placeholder that is stored for it.
    fn is_last_outside(&self, range: &FieldRange) -> bool {
        let is_outside = |value: i128| {
            matches!(range.lower, Some(Bound::Number(lower)) if value < lower)
                || matches!(range.upper, Some(Bound::Number(upper)) if value > upper)
        };
        match &self.values {
            Values::Integers(values, _) => values.last().is_some_and(|value| is_outside(i128::from(*value))),
            Values::Decimals(values) => values.last().is_some_and(|value| is_outside(*value)),
            Values::Texts(bytes, ends) => {
                let [.., start, _] = ends[..] else { return false };
                let value = &bytes[start as usize..];
                matches!(&range.lower, Some(Bound::Text(lower)) if value < lower.as_slice())
                    || matches!(&range.upper, Some(Bound::Text(upper)) if value > upper.as_slice())
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
    use tokio::runtime::Handle;

    use super::*;
    use crate::format::tests::options;
    use crate::format::{Records, decoder, encoder};

    #[tokio::test]
    async fn only_unneeded_strings_differ_from_an_unfiltered_scan() {
        let rows = |filtered: [&str; 4], unread: &str| {
            RecordBatch::try_from_iter([
                ("n", Arc::new(Int64Array::from(vec![1, 2, 4, 3])) as ArrayRef),
                ("filtered", Arc::new(StringArray::from(filtered.to_vec()))),
                ("unread", Arc::new(StringArray::from(vec![unread; 4]))),
            ])
            .unwrap()
        };
        let all = rows(["a", "b", "c", "d"], "x");
        let path = |name: &str| vec![name.to_owned()];
        let filter = RowFilter {
            ranges: vec![FieldRange { path: path("n"), lower: Some(Bound::Number(2)), upper: Some(Bound::Number(3)) }],
            filtered: vec![path("filtered")],
            unread: vec![path("unread")],
        };
        let io = Handle::current();
        for format in ["json", "csv", "avro"] {
            let mut table = options(&[("format", format)]);
            let mut records = Records::default();
            encoder(&table, &all.schema(), &io).unwrap().encode(&all, &mut records).unwrap();
            let records: Vec<&[u8]> = records.iter().collect();
            for expected in [all.clone(), rows(["", "b", "", "d"], "")] {
                let decoded = decoder(&table, all.schema(), &io).unwrap().decode(&records, |_| String::new()).unwrap();
                assert_eq!(decoded.rows, expected, "{format}");
                filter.store(&mut table);
            }
        }
    }
}
