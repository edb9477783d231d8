//! The TaskManager's monitoring data: metrics for the whole process, and counters for each subtask at `/subtasks`.
//!
//! The counters at `/subtasks` are read at the time of the request, whereas metrics are updated with each heartbeat.
//! Metrics have no job or subtask labels, so their number stays bounded however many jobs run over time.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::routing::get;
use axum::{Json, Router};
use serde::Serialize;
use tokio::sync::watch;
use weir_dataflow::memory::MemoryBudget;
use weir_dataflow::metrics::SubtaskMetrics;
use weir_state::LocalCopies;
use weir_state::copies::CopyCounts;
use weir_types::control::{SpillProgress, SubtaskProgress};
use weir_types::deployment::SubtaskState;
use weir_types::ids::SubtaskId;

use crate::execution::task::Task;
use crate::tasks::Tasks;

/// The memory usage from which the faster access of huge pages outweighs the memory that they waste.
const HUGE_PAGES_FROM: u64 = 64 << 20;

/// One subtask, as `/subtasks` shows it.
#[derive(Clone, Debug, Serialize)]
struct View {
    subtask: String,
    name: String,
    state: &'static str,
    rows_in: u64,
    rows_out: u64,
    late_rows: u64,
    watermark_ms: i64,
    state_bytes: u64,
    disk_bytes: u64,
    disk_lookups: u64,
    disk_misses: u64,
    disk_read_bytes: u64,
    lag: Option<u64>,
    busy_us: u64,
    backpressured_us: u64,
}

/// A subtask whose counters can be read.
#[derive(Clone, Debug)]
struct Watched {
    id: SubtaskId,
    name: String,
    state: &'static str,
    metrics: Arc<SubtaskMetrics>,
}

/// The publisher of process metrics and subtask counters.
pub(crate) struct Telemetry {
    subtasks: watch::Sender<Vec<Watched>>,
    memory: Arc<MemoryBudget>,
    copies: Arc<LocalCopies>,
    slots: u32,
    /// The counter values of each subtask that have already been added to the process metrics.
    counted: HashMap<SubtaskId, [u64; 6]>,
    /// Whether huge pages are enabled. They are disabled at startup.
    huge_pages: bool,
}

impl Telemetry {
    pub(crate) fn new(memory: Arc<MemoryBudget>, copies: Arc<LocalCopies>, slots: u32) -> Self {
        let subtasks = watch::Sender::new(Vec::new());
        Self { subtasks, memory, copies, slots, counted: HashMap::new(), huge_pages: false }
    }

    /// Returns the HTTP routes that are specific to the TaskManager.
    pub(crate) fn routes(&self) -> Router {
        let subtasks = self.subtasks.subscribe();
        let view = || async move { Json(subtasks.borrow().iter().map(Watched::view).collect::<Vec<_>>()) };
        Router::new().route("/subtasks", get(view))
    }

    /// Updates the process metrics and the list at `/subtasks`.
    pub(crate) fn publish(&mut self, tasks: &Tasks) {
        let mut running = 0_u32;
        let mut state_bytes = 0;
        let mut counted = HashMap::new();
        for (id, task) in tasks.subtasks() {
            let progress = task.metrics.progress(id.clone());
            let SpillProgress { lookups, misses, read_bytes, disk_bytes: _ } = progress.spill;
            let seen = [progress.rows_in, progress.rows_out, progress.late_rows, lookups, misses, read_bytes];
            let before = self.counted.get(id).copied().unwrap_or_default();
            for (name, (now, before)) in [
                "weir_taskmanager_rows_in_total",
                "weir_taskmanager_rows_out_total",
                "weir_taskmanager_late_rows_total",
                "weir_taskmanager_spill_lookups_total",
                "weir_taskmanager_spill_misses_total",
                "weir_taskmanager_spill_read_bytes_total",
            ]
            .into_iter()
            .zip(seen.into_iter().zip(before))
            {
                metrics::counter!(name).increment(now.saturating_sub(before));
            }
            counted.insert(id.clone(), seen);
            if !task.state.is_terminal() {
                running += 1;
                state_bytes += progress.state_bytes;
            }
        }
        self.counted = counted;
        let huge_pages = self.memory.used() >= HUGE_PAGES_FROM;
        if std::mem::replace(&mut self.huge_pages, huge_pages) != huge_pages {
            weir_service::runtime::allow_huge_pages(huge_pages);
        }
        metrics::gauge!("weir_taskmanager_slots").set(f64::from(self.slots));
        metrics::gauge!("weir_taskmanager_memory_budget_bytes").set(self.memory.limit() as f64);
        metrics::gauge!("weir_taskmanager_subtasks").set(f64::from(running));
        metrics::gauge!("weir_taskmanager_state_bytes").set(state_bytes as f64);
        metrics::gauge!("weir_taskmanager_memory_used_bytes").set(self.memory.used() as f64);
        metrics::gauge!("weir_taskmanager_memory_snapshots_bytes").set(self.memory.used_by_snapshots() as f64);
        if let Some(spill) = self.memory.spill() {
            metrics::gauge!("weir_taskmanager_spill_disk_bytes").set(spill.disk.used() as f64);
            metrics::counter!("weir_taskmanager_spill_written_bytes_total").absolute(spill.disk.written());
        }
        if self.copies.is_on() {
            let CopyCounts { kept_bytes, read_here_bytes, read_store_bytes, damaged } = self.copies.counts();
            metrics::gauge!("weir_taskmanager_local_copies_bytes").set(kept_bytes as f64);
            metrics::counter!("weir_taskmanager_state_read_local_bytes_total").absolute(read_here_bytes);
            metrics::counter!("weir_taskmanager_state_read_store_bytes_total").absolute(read_store_bytes);
            metrics::counter!("weir_taskmanager_local_copies_damaged_total").absolute(damaged);
        }
        self.subtasks.send_replace(tasks.subtasks().map(|(id, task)| Watched::new(id, task)).collect());
    }
}

impl Watched {
    fn new(id: &SubtaskId, task: &Task) -> Self {
        let state = match task.state {
            SubtaskState::Starting => "STARTING",
            SubtaskState::Running => "RUNNING",
            SubtaskState::Drained => "DRAINED",
            SubtaskState::Finished => "FINISHED",
            SubtaskState::Failed(_) => "FAILED",
            SubtaskState::Cancelled => "CANCELLED",
        };
        Self { id: id.clone(), name: task.name.clone(), state, metrics: Arc::clone(&task.metrics) }
    }

    fn view(&self) -> View {
        let SubtaskProgress { subtask, rows_in, rows_out, late_rows, watermark_ms, state_bytes, spill, lag, .. } =
            self.metrics.progress(self.id.clone());
        View {
            subtask: subtask.to_string(),
            name: self.name.clone(),
            state: self.state,
            rows_in,
            rows_out,
            late_rows,
            watermark_ms,
            state_bytes,
            disk_bytes: spill.disk_bytes,
            disk_lookups: spill.lookups,
            disk_misses: spill.misses,
            disk_read_bytes: spill.read_bytes,
            lag,
            busy_us: self.metrics.busy_us.load(Ordering::Relaxed),
            backpressured_us: self.metrics.backpressured_us.load(Ordering::Relaxed),
        }
    }
}
