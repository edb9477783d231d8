//! Finds the reversals that follow the restored snapshot, and applies those that cannot wait for the replay.
//!
//! A subtask can hold a reversal only if the replay would bring its key to the same subtask. After a rescale or an update,
//! all subtasks therefore apply their shares at once, and none writes new rows before the others have finished.

use std::collections::BTreeSet;

use tokio::time::sleep;
use weir_types::Result;
use weir_types::backoff::Backoff;
use weir_types::graph::UndoLogging;
use weir_types::ids::SnapshotId;
use weir_types::snapshot::{Barrier, SnapshotKind, StopMode};

use super::files::{FileName, MARKER, UndoDirectory, UndoFiles};
use super::reversals::{HeldReversals, backwards};
use crate::runtime::plan::SubtaskPlan;
use crate::sink::Sink;

/// The memory for reversals that wait for the replay. Further ones are applied at once.
const HELD_BYTES_MAX: usize = 128 << 20;

/// Passes this subtask's reversals to `held`, or to the sink.
pub(super) async fn recover(
    plan: &SubtaskPlan,
    logging: UndoLogging,
    files: &mut UndoFiles,
    held: Option<&mut HeldReversals>,
    sink: &mut dyn Sink,
) -> Result<()> {
    if plan.id.attempt.0 <= 1 && plan.undo_origins.len() <= 1 {
        return Ok(());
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
    logs.retain(|(_, file)| file.number != MARKER);

    let is_rerouted = logs.iter().any(|(_, file)| file.routing != marker.routing);
    if is_rerouted {
        // Attempts with different routing can have logged one key in different shares, so one subtask applies them all.
        let routings: BTreeSet<u64> = logs.iter().map(|(_, file)| file.routing).collect();
        logs.retain(|(_, file)| if routings.len() > 1 { marker.subtask == 0 } else { is_own(file) });
        apply(&logs, None, sink).await?;
        make_durable(sink, marker).await?;
    } else if logging == UndoLogging::Always {
        logs.retain(|(_, file)| is_own(file));
        // If replays keep failing, an obsolete row may be the cause, for example through a unique key.
        let attempts: BTreeSet<u32> = logs.iter().map(|(_, file)| file.attempt).collect();
        apply(&logs, held.filter(|_| attempts.len() <= 2), sink).await?;
    }
    if parallelism > 1 {
        // Every subtask writes its marker, because a writer of an earlier attempt can still add a file to another's list.
        files.directory.clone().write(marker, Vec::new()).await;
        files.adopt([marker]);
        if is_rerouted {
            await_markers(&files.directory, marker.attempt, parallelism).await;
        }
    }
    Ok(())
}

/// Applies reversals from the newest to the oldest, so that each key ends with its row in the snapshot.
async fn apply(
    logs: &[(UndoDirectory, FileName)],
    mut held: Option<&mut HeldReversals>,
    sink: &mut dyn Sink,
) -> Result<()> {
    for (directory, file) in logs.iter().rev() {
        for batch in directory.read(*file).await.iter().rev().filter(|batch| !batch.is_empty()) {
            let reversals = backwards(batch)?;
            let due = match &mut held {
                Some(held) => {
                    held.add(reversals)?;
                    if held.bytes() > HELD_BYTES_MAX { held.release()? } else { Vec::new() }
                }
                None => vec![reversals],
            };
            for reversals in due {
                sink.ready().await?;
                sink.write(&reversals)?;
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
