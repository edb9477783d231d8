//! Turns changes into the records that Debezium writes: one event for an update, and a tombstone after a delete.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, Int64Array, RecordBatch, StringArray, StructArray, UInt32Array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::take;
use arrow_schema::{ArrowError, DataType, Field};
use weir_dataflow::element::RowOp;

/// The records for one batch of changes.
pub(super) struct DebeziumEvents(Vec<Event>);

/// A record, with the rows of the batch that it shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Create(u32),
    Update { before: u32, after: u32 },
    Delete(u32),
    Tombstone(u32),
}

impl Event {
    fn images(self) -> (Option<u32>, Option<u32>) {
        match self {
            Self::Create(row) => (None, Some(row)),
            Self::Update { before, after } => (Some(before), Some(after)),
            Self::Delete(row) => (Some(row), None),
            Self::Tombstone(_) => (None, None),
        }
    }

    fn operation(self) -> &'static str {
        match self {
            Self::Create(_) => "c",
            Self::Update { .. } => "u",
            Self::Delete(_) | Self::Tombstone(_) => "d",
        }
    }
}

impl DebeziumEvents {
    /// `keys` has the key of each change. As in Debezium, an update of a key is a delete and a create.
    pub(super) fn new(ops: Option<&[u8]>, keys: &[Option<Vec<u8>>]) -> Self {
        let is = |row: u32, op: RowOp| ops.is_some_and(|ops| ops[row as usize] == op as u8);
        let mut events = Vec::with_capacity(keys.len());
        let mut rows = (0..keys.len() as u32).peekable();
        while let Some(row) = rows.next() {
            if !is(row, RowOp::UpdateBefore) && !is(row, RowOp::Delete) {
                events.push(Event::Create(row));
                continue;
            }
            let ends_update = |next: &u32| is(*next, RowOp::UpdateAfter) && keys[*next as usize] == keys[row as usize];
            match rows.next_if(|next| is(row, RowOp::UpdateBefore) && ends_update(next)) {
                Some(after) => events.push(Event::Update { before: row, after }),
                None => events.extend([Event::Delete(row), Event::Tombstone(row)]),
            }
        }
        Self(events)
    }

    /// Returns the row that has the key and the metadata of each record.
    pub(super) fn rows(&self) -> UInt32Array {
        let row = |event: &Event| match *event {
            Event::Create(row) | Event::Update { after: row, .. } | Event::Delete(row) | Event::Tombstone(row) => row,
        };
        self.0.iter().map(row).collect::<Vec<_>>().into()
    }

    pub(super) fn tombstones(&self) -> BooleanBuffer {
        self.0.iter().map(|event| matches!(event, Event::Tombstone(_))).collect()
    }

    /// Returns the value of each record, given the values of the changes and the members of `source`.
    pub(super) fn envelopes(
        &self,
        values: RecordBatch,
        source: &[(String, String)],
        now_ms: i64,
    ) -> Result<RecordBatch, ArrowError> {
        let count = self.0.len();
        let values = StructArray::from(values);
        let before: UInt32Array = self.0.iter().map(|event| event.images().0).collect();
        let after: UInt32Array = self.0.iter().map(|event| event.images().1).collect();
        let member = |(name, value): &(String, String)| {
            let values: ArrayRef = Arc::new(StringArray::from_iter_values(std::iter::repeat_n(value, count)));
            (Arc::new(Field::new(name, DataType::Utf8, false)), values)
        };
        let source = StructArray::from(source.iter().map(member).collect::<Vec<_>>());
        let operations = StringArray::from_iter_values(self.0.iter().map(|event| event.operation()));
        RecordBatch::try_from_iter_with_nullable([
            ("before", take(&values as &dyn Array, &before, None)?, true),
            ("after", take(&values as &dyn Array, &after, None)?, true),
            ("source", Arc::new(source) as ArrayRef, false),
            ("op", Arc::new(operations) as ArrayRef, false),
            ("ts_ms", Arc::new(Int64Array::from_value(now_ms, count)) as ArrayRef, false),
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_retraction_and_a_row_of_one_key_are_an_update() {
        use Event::{Create, Delete, Tombstone, Update};
        let keys: Vec<_> = b"aaabccd".iter().map(|key| Some(vec![*key])).collect();
        let events = DebeziumEvents::new(Some(&[0, 1, 2, 1, 2, 3, 3]), &keys);
        let update = Update { before: 1, after: 2 };
        let expected =
            [Create(0), update, Delete(3), Tombstone(3), Create(4), Delete(5), Tombstone(5), Delete(6), Tombstone(6)];
        assert_eq!(events.0, expected);
    }
}
