//! Computes the starting point of an attempt from its snapshot: which subtask reads each split, from which position,
//! and which state is restored.
//!
//! Invariant: every split that has a position in the snapshot resumes from that position, or the attempt does not
//! start. The only exceptions are positions in another job's snapshot that the restore plan has discarded.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::deployment::{Restore, SplitAssignment};
use weir_types::ids::OperatorUid;
use weir_types::migration::stored_uid;
use weir_types::snapshot::SplitPosition;
use weir_types::transaction::SinkTransaction;
use weir_types::update::Handover;
use weir_types::{Error, Result, listing};

use crate::metadata::JobRecord;
use crate::scheduler::assign_splits;

/// The splits, state and transactions with which an attempt starts.
#[derive(Clone, Debug, Default)]
pub struct Prepared {
    /// The split assignments and their start positions.
    pub splits: Vec<SplitAssignment>,
    /// The state to restore, if any.
    pub restore: Option<Restore>,
    /// The transactions in the snapshot of another job, including those of sinks that this job does not have.
    pub transactions: Vec<SinkTransaction>,
    /// The rows to emit first, if an update has changed the graph since the snapshot.
    pub handover: Option<Box<Handover>>,
}

/// Computes an attempt's split assignments and restored state from its snapshot, if it has one. Splits in the snapshot
/// resume at their positions, and new splits start from the beginning. `is_own` is true if the job itself took the
/// snapshot.
///
/// # Errors
/// `INVALID_ARGUMENT` if the job's own snapshot has a position for a split that the job does not have.
pub(crate) fn lay_out(job: &JobRecord, mut restore: Option<Restore>, is_own: bool) -> Result<Prepared> {
    let mut left_off: BTreeMap<&OperatorUid, Vec<&SplitPosition>> = BTreeMap::new();
    for part in restore.iter().flat_map(|restore| &restore.operators) {
        left_off.entry(&part.uid).or_default().extend(&part.splits);
    }
    let mut splits = Vec::new();
    for source in &job.sources {
        let reported = left_off.remove(&source.uid).unwrap_or_default();
        let combined = listing::combine(reported.iter().copied());
        let mut positions: BTreeMap<_, _> = combined.iter().map(|at| (at.split.as_str(), at)).collect();
        let resume = |split: &SplitPosition| match positions.remove(split.split.as_str()) {
            // The plan of the restore has restarted this split in a new log.
            Some(position) if !is_own && position.context.is_other_log(&split.context) => split.clone(),
            Some(position) => position.clone().until(split.end),
            None => split.clone(),
        };
        let mut assigned = assign_splits(&source.uid, source.parallelism, source.splits.iter().map(resume));
        share_listing_offset(&mut assigned, &reported, source.parallelism.get() as usize);
        splits.extend(assigned);
        if is_own && let Some((split, _)) = positions.pop_first() {
            let table = &source.table;
            return Err(Error::invalid(format!(
                "table {table} no longer has split {split}, but the snapshot has a position in it"
            )));
        }
    }
    let mut transactions = Vec::new();
    if let Some(restore) = &mut restore {
        if !is_own {
            transactions = SinkTransaction::in_snapshot(&restore.operators);
        }
        // Drop state that matches no operator, which the user allowed when restoring the job.
        let uids = job.graph.operators.iter().filter_map(|operator| operator.uid.as_ref());
        let uids: BTreeSet<_> = uids.filter_map(|uid| stored_uid(&restore.migrations, uid)).collect();
        restore.operators.retain(|part| uids.contains(&part.uid) || part.is_in_flight());
    }
    let mut prepared = Prepared { splits, restore, transactions, handover: None };
    if !is_own {
        super::watermarks::reset_future(job, &mut prepared);
    }
    Ok(prepared)
}

/// Divides the offset of a listing split among its subtasks, whose offsets are added up again in the next snapshot. At
/// the same parallelism each gets its own share, because some subtasks may keep running.
fn share_listing_offset(assigned: &mut [SplitAssignment], reported: &[&SplitPosition], subtasks: usize) {
    let offsets: Vec<u64> = reported.iter().filter(|at| at.is_listing()).map(|at| at.offset).collect();
    for SplitAssignment { index, position, .. } in assigned.iter_mut().filter(|split| split.position.is_listing()) {
        let own = offsets.iter().skip(index.0 as usize).step_by(subtasks);
        position.offset = own.fold(0, |sum, offset| sum.saturating_add(*offset));
    }
}
