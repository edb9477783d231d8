//! Measures the real time that the simulation spends in the JobManager's production code. The measurements never
//! influence the simulation.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use prost::Message;
use weir_proto::pb::control::v1::JobManagerMessage;
use weir_types::control::ToTaskManager;

thread_local! {
    /// The cost so far, while [`measure`] runs on this thread.
    static COST: RefCell<Option<Cost>> = const { RefCell::new(None) };
}

/// The work of the JobManager in a period.
#[derive(Debug, Default)]
pub(super) struct Cost {
    pub(super) time: Duration,
    /// The longest single call, during which the leader handles no other event.
    pub(super) longest_call: Duration,
    /// The number of messages to TaskManagers, without heartbeats.
    pub(super) messages: usize,
    /// The encoded size of those messages.
    pub(super) bytes: usize,
    /// The number of state files that the deployments among them list.
    pub(super) listed_files: usize,
}

/// Returns the cost that is recorded while `simulate` runs.
pub(super) fn measure(simulate: impl FnOnce()) -> Cost {
    COST.set(Some(Cost::default()));
    simulate();
    COST.take().unwrap()
}

fn record(update: impl FnOnce(&mut Cost)) {
    COST.with_borrow_mut(|cost| cost.as_mut().map(update));
}

/// Records the time of a call.
pub(super) fn timed<R>(call: impl FnOnce() -> R) -> R {
    let started = Instant::now();
    let result = call();
    record(|cost| {
        let elapsed = started.elapsed();
        cost.time += elapsed;
        cost.longest_call = cost.longest_call.max(elapsed);
    });
    result
}

/// Records a message and the time to encode it.
pub(super) fn record_message(message: &ToTaskManager) {
    if matches!(message, ToTaskManager::Heartbeat(_)) {
        return;
    }
    record(|cost| {
        let started = Instant::now();
        cost.bytes += JobManagerMessage::from(message).encode_to_vec().len();
        cost.time += started.elapsed();
        cost.messages += 1;
        if let ToTaskManager::Deploy(deployment) = message
            && let Some(restore) = &deployment.restore
        {
            cost.listed_files += restore.operators.iter().map(|part| part.files.len()).sum::<usize>();
        }
    });
}
