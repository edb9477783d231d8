//! Reads the keys of a materialized table that a reader has in its state.
//!
//! A reader keeps the newest row of each key. A new changelog does not know which rows were deleted since the reader's
//! snapshot, so their deletes are derived from these keys.

use arrow::array::{AsArray, RecordBatch};
use tokio::sync::mpsc;
use weir_state::TableReader;
use weir_store_client::table_records::encode_keys;
use weir_types::deployment::Restore;
use weir_types::graph::{JobGraph, Operator, OperatorSpec, Output};
use weir_types::key_range::KeyRange;
use weir_types::materialized::RowLayout;
use weir_types::migration::stored_uid;
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Code, Error, Result};

/// The files of the operators that deduplicate one changelog, with their directories.
#[derive(Clone, Debug, Default)]
pub(super) struct HeldKeys(Vec<(String, Vec<OperatorSnapshot>)>);

impl HeldKeys {
    /// Finds the state after `source` in a snapshot.
    ///
    /// # Errors
    /// `UNRESTORABLE` if that state does not have all keys that the source has delivered.
    pub(super) fn find(graph: &JobGraph, source: &Operator, restore: Option<&Restore>) -> Result<Self> {
        let Some(restore) = restore else { return Ok(Self::default()) };
        let unknown = || {
            Error::new(
                Code::Unrestorable,
                format!("the changelog that {} reads was lost, and cannot be rebuilt", source.name),
            )
            .with_detail("the snapshot does not have all keys that the job has read")
            .with_hint("Start the job from a savepoint or without a snapshot.")
        };
        if restore.operators.iter().any(|part| part.is_in_flight() && !part.files.is_empty()) {
            return Err(unknown());
        }
        let mut held = Vec::new();
        let mut pending = vec![source.id];
        while let Some(from) = pending.pop() {
            let edges = graph.edges.iter().filter(|edge| edge.from == from && edge.output == Output::Main);
            for operator in edges.filter_map(|edge| graph.operator(edge.to)) {
                match (&operator.spec, &operator.uid) {
                    (OperatorSpec::Calc(_), _) => pending.push(operator.id),
                    (OperatorSpec::Rank(_), Some(uid)) => {
                        let Some(uid) = stored_uid(&restore.migrations, uid) else { continue };
                        let parts = restore.operators.iter().filter(|part| part.uid == *uid);
                        held.push((restore.directory_of(uid).to_owned(), parts.cloned().collect()));
                    }
                    _ => return Err(unknown()),
                }
            }
        }
        Ok(Self(held))
    }

    /// Starts to read the keys in batches, in the form of the changelog's records.
    pub(super) fn read(&self, layout: &RowLayout) -> mpsc::Receiver<Result<Vec<Vec<u8>>>> {
        let (sender, batches) = mpsc::channel(1);
        let held = self.0.clone();
        let key_columns = if let RowLayout::Keyed(key) = layout { key.len() } else { 0 };
        tokio::task::spawn_blocking(move || {
            let read = held.iter().try_for_each(|(directory, parts)| {
                let files = weir_state::open_store(directory)?;
                for batch in TableReader::open(files.as_ref(), parts, "rows", KeyRange::FULL)?.into_iter().flatten() {
                    if sender.blocking_send(Ok(record_keys(&batch?, key_columns)?)).is_err() {
                        break;
                    }
                }
                Ok(())
            });
            let _abandoned = sender.blocking_send(read.map(|()| Vec::new()));
        });
        batches
    }
}

/// The state has the hash, followed by the table's key, or by the record's key if the table has no key columns.
fn record_keys(state: &RecordBatch, key_columns: usize) -> Result<Vec<Vec<u8>>> {
    let unexpected = || Error::internal("the state of a table's reader has unexpected columns");
    let columns = state.columns().get(1..=key_columns.max(1)).ok_or_else(unexpected)?;
    if key_columns > 0 {
        return encode_keys(columns);
    }
    Ok(columns[0].as_binary_opt::<i32>().ok_or_else(unexpected)?.iter().flatten().map(<[u8]>::to_vec).collect())
}
