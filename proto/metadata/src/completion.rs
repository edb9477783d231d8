//! Converts the completion of a snapshot, and the row counts that it records.

use weir_coordination::checkpoint::Contents;
use weir_coordination::diagnosis::{RecordedCounts, RowCounts};
use weir_coordination::metadata::Completion;
use weir_types::ids::{Attempt, Nonce, OperatorId, SnapshotId};
use weir_types::load::BadRows;
use weir_types::{Error, Result};

use crate::pb;

impl From<&Completion> for pb::Complete {
    fn from(completion: &Completion) -> Self {
        let Completion { snapshot, nonce, contents, spares_failed, row_counts } = completion;
        let Contents { operators: _, sources, shares, bytes, rows, manifest_bytes, has_output, transactions, shared } =
            contents;
        Self {
            snapshot: snapshot.to_string(),
            nonce: nonce.0.clone(),
            bytes: *bytes,
            rows: *rows,
            shares: shares.iter().map(Into::into).collect(),
            sources: sources.iter().map(Into::into).collect(),
            manifest_bytes: *manifest_bytes,
            shared: shared.iter().map(Into::into).collect(),
            has_output: *has_output,
            transactions: transactions.iter().map(Into::into).collect(),
            spares_failed: *spares_failed,
            row_counts: row_counts.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<pb::Complete> for Completion {
    type Error = Error;

    fn try_from(complete: pb::Complete) -> Result<Self> {
        let pb::Complete {
            snapshot,
            nonce,
            bytes,
            rows,
            shares,
            sources,
            manifest_bytes,
            shared,
            has_output,
            transactions,
            spares_failed,
            row_counts,
        } = complete;
        let contents = Contents {
            operators: Vec::new(),
            sources: sources.into_iter().map(Into::into).collect(),
            shares: shares.into_iter().map(Into::into).collect(),
            bytes,
            rows,
            manifest_bytes,
            has_output,
            transactions: transactions.into_iter().map(Into::into).collect(),
            shared: shared.into_iter().map(Into::into).collect(),
        };
        let row_counts = row_counts.into_iter().map(Into::into).collect();
        Ok(Self { snapshot: SnapshotId::new(snapshot)?, nonce: Nonce(nonce), contents, spares_failed, row_counts })
    }
}

impl From<&RecordedCounts> for pb::RecordedCounts {
    fn from(RecordedCounts { id, uid, name, attempt, total, of_subtasks }: &RecordedCounts) -> Self {
        Self {
            id: id.0,
            uid: uid.clone(),
            name: name.clone(),
            attempt: attempt.0,
            total: Some((*total).into()),
            of_subtasks: Some((*of_subtasks).into()),
        }
    }
}

impl From<pb::RecordedCounts> for RecordedCounts {
    fn from(pb::RecordedCounts { id, uid, name, attempt, total, of_subtasks }: pb::RecordedCounts) -> Self {
        Self {
            id: OperatorId(id),
            uid,
            name,
            attempt: Attempt(attempt),
            total: total.unwrap_or_default().into(),
            of_subtasks: of_subtasks.unwrap_or_default().into(),
        }
    }
}

impl From<RowCounts> for pb::RowCounts {
    fn from(RowCounts { late_rows, bad_rows }: RowCounts) -> Self {
        let BadRows { skipped: skipped_rows, nulled: nulled_rows, dead_letters } = bad_rows;
        Self { late_rows, skipped_rows, nulled_rows, dead_letters }
    }
}

impl From<pb::RowCounts> for RowCounts {
    fn from(pb::RowCounts { late_rows, skipped_rows, nulled_rows, dead_letters }: pb::RowCounts) -> Self {
        Self { late_rows, bad_rows: BadRows { skipped: skipped_rows, nulled: nulled_rows, dead_letters } }
    }
}
