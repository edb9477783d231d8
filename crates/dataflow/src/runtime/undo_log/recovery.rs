//! Finds the reversals that follow the restored snapshot, and applies those that cannot wait for the replay.
//!
//! A subtask can hold a reversal only if the replay would bring its key to the same subtask. If that subtask is unknown
//! after a rescale or an edit, all subtasks apply their shares at once, and none writes new rows before the others have
//! finished.

use std::collections::BTreeSet;

use tokio::time::sleep;
use weir_types::Result;
use weir_types::backoff::Backoff;
use weir_types::graph::Operator;
use weir_types::ids::SnapshotId;
use weir_types::snapshot::{Barrier, SnapshotKind, StopMode};

use super::files::{CONFLICT, FileName, MARKER, UndoDirectory, UndoFiles};
use super::reversals::{HeldReversals, as_deletes, backwards};
use super::routing::OwnKeys;
use crate::runtime::plan::SubtaskPlan;
use crate::sink::Sink;

/// The memory for reversals that wait for the replay. Further ones are applied at once.
const HELD_BYTES_MAX: usize = 128 << 20;

/// Passes this subtask's reversals to `held`, or to the sink. Returns whether any subtask may hold reversals.
pub(super) async fn recover(
    plan: &SubtaskPlan,
    operator: &Operator,
    files: &mut UndoFiles,
    held: Option<&mut HeldReversals>,
    sink: &mut dyn Sink,
) -> Result<bool> {
    if plan.id.attempt.0 <= 1 && plan.undo_origins.len() <= 1 {
        return Ok(false);
    }
    let marker = files.marker();
    let parallelism = plan.chain.parallelism.get();
    let is_own = |file: &FileName| file.subtask % parallelism == marker.subtask;
    let mut listed = files.directory.list().await;
    listed.retain(|file| file.attempt < marker.attempt);
    files.adopt(listed.iter().copied().filter(is_own));

    let mut logs = Vec::new();
    for origin in plan.undo_origins.iter().filter(|origin| origin.job != plan.id.job) {
        let directory = files.directory.of_job(&plan.checkpoint_root, &origin.job)?;
        let earlier = directory.list().await.into_iter().filter(|file| file.barrier >= origin.barrier);
        logs.extend(earlier.map(|file| (directory.clone(), file)));
    }
    let later = listed.into_iter().filter(|file| file.barrier >= marker.barrier);
    logs.extend(later.map(|file| (files.directory.clone(), file)));
    let held = held.filter(|_| logs.iter().all(|(_, file)| file.number != CONFLICT));
    logs.retain(|(_, file)| ![MARKER, CONFLICT].contains(&file.number));

    let routings: BTreeSet<u64> = logs.iter().map(|(_, file)| file.routing).collect();
    let is_rerouted = routings.iter().any(|routing| *routing != marker.routing);
    let own_keys = OwnKeys::of(plan, operator).filter(|_| is_rerouted);
    let is_shared_out = is_rerouted && own_keys.is_none();
    let held = held.filter(|_| !is_shared_out);
    let may_hold = held.is_some() && !logs.is_empty();
    // A unique key also relates the rows of different subtasks.
    let waits_for_peers = !logs.is_empty() && (is_shared_out || held.is_none());
    // Attempts with different routing can have logged one key in different shares, so one subtask applies them all.
    logs.retain(|(_, file)| own_keys.is_some() || if routings.len() > 1 { marker.subtask == 0 } else { is_own(file) });
    apply(&logs, own_keys.as_ref(), plan.restore.is_none(), held, sink).await?;
    if parallelism > 1 {
        if waits_for_peers {
            make_durable(sink, marker).await?;
        }
        // Every subtask writes its marker, because a writer of an earlier attempt can still add a file to another's list.
        files.directory.clone().write(marker, Vec::new()).await;
        files.adopt([marker]);
        if waits_for_peers {
            await_markers(&files.directory, marker.attempt, parallelism).await;
        }
    }
    Ok(may_hold)
}

/// Applies reversals from the newest to the oldest, so that each key ends with its row in the snapshot. If the job
/// `starts_empty`, no key has such a row.
async fn apply(
    logs: &[(UndoDirectory, FileName)],
    own_keys: Option<&OwnKeys>,
    starts_empty: bool,
    mut held: Option<&mut HeldReversals>,
    sink: &mut dyn Sink,
) -> Result<()> {
    for (directory, file) in logs.iter().rev() {
        for batch in directory.read(*file).await.iter().rev() {
            let mut reversals = backwards(batch)?;
            if let Some(own_keys) = own_keys {
                reversals = own_keys.select(reversals)?;
            }
            if starts_empty {
                reversals = as_deletes(reversals);
            }
            let due = match &mut held {
                Some(held) => {
                    held.add(reversals)?;
                    if held.bytes() > HELD_BYTES_MAX { held.release()? } else { Vec::new() }
                }
                None => vec![reversals],
            };
            for reversals in due.iter().filter(|reversals| !reversals.is_empty()) {
                sink.ready().await?;
                sink.write(reversals)?;
            }
        }
    }
    Ok(())
}

/// Waits until the destination has all rows. A barrier means nothing more to an at-least-once sink.
async fn make_durable(sink: &mut dyn Sink, marker: FileName) -> Result<()> {
    let barrier = Barrier {
        id: marker.barrier,
        snapshot: SnapshotId::new("undo")?,
        kind: SnapshotKind::Checkpoint,
        triggered_at_ms: 0,
        stop: StopMode::Continue,
        directory: String::new(),
        base: None,
        is_catching_up: false,
    };
    sink.ready().await?;
    sink.prepare(&barrier)?.await.map(drop)
}

async fn await_markers(directory: &UndoDirectory, attempt: u32, parallelism: u32) {
    let mut backoff = Backoff::default();
    loop {
        let files = directory.list().await;
        if files.iter().filter(|file| file.attempt == attempt && file.number == MARKER).count() >= parallelism as usize
        {
            return;
        }
        sleep(backoff.failed()).await;
    }
}
