//! The control loop's record of one subtask.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use weir_dataflow::metrics::SubtaskMetrics;
use weir_dataflow::subtask::Control;
use weir_types::control::SubtaskStatus;
use weir_types::deployment::SubtaskState;
use weir_types::ids::{Attempt, OperatorUid, SubtaskId};
use weir_types::transaction::SinkTransaction;

use crate::attempt::Launched;

/// One subtask.
pub(crate) struct Task {
    /// The uncommitted transactions of its sinks, once it has finished.
    pub(super) transactions: Vec<SinkTransaction>,
    /// The last reported state.
    pub(crate) state: SubtaskState,
    /// The subtask's metrics.
    pub(crate) metrics: Arc<SubtaskMetrics>,
    /// The names of its operators.
    pub(crate) name: String,
    pub(super) control: Option<mpsc::Sender<Control>>,
    /// The subtask's source operator, if any.
    pub(super) source: Option<OperatorUid>,
    pub(super) cancelled: CancellationToken,
    /// The attempt in which the subtask was started. The subtask keeps this number in its own id.
    pub(super) started_in: Attempt,
}

impl Task {
    pub(super) fn new(launched: Launched, started_in: Attempt) -> Self {
        let Launched { control, metrics, source, name, cancelled } = launched;
        let control = Some(control);
        Self {
            state: SubtaskState::Starting,
            metrics,
            name,
            control,
            source,
            cancelled,
            started_in,
            transactions: Vec::new(),
        }
    }

    pub(super) fn status(&self, id: &SubtaskId) -> SubtaskStatus {
        SubtaskStatus { subtask: id.clone(), state: self.state.clone(), transactions: self.transactions.clone() }
    }

    /// Returns the control queue if it is empty. A command that is repeated must not fill the queue of a busy subtask.
    pub(super) fn empty_inbox(&self) -> Option<&mpsc::Sender<Control>> {
        self.control.as_ref().filter(|inbox| inbox.capacity() == inbox.max_capacity())
    }

    pub(super) fn cancel(&mut self) {
        self.cancelled.cancel();
        // A subtask treats a closed control channel as a cancellation.
        self.control = None;
    }
}
