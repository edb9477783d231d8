//! Derives the settings of a source reader from the plan of its subtask.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;
use weir_operators::calc::{Calc, FormerCalc};
use weir_operators::dead_letters::{ErrorHandler, RepetitionCheck};
use weir_operators::late::Borders;
use weir_operators::watermark::WatermarkGenerator;
use weir_types::Result;
use weir_types::event_time::{Alignment, SourcePeers, idle_timeout_ms};
use weir_types::graph::{FormerStep, JobGraph, Operator, OperatorSpec, SourceSpec};
use weir_types::update::ShadowRole;

use super::calls::SourceCalls;
use super::peers::PeerLink;
use super::responsiveness::ResponseMonitor;
use crate::batch_size::BatchSizer;
use crate::runtime::exchange::BatchLimits;
use crate::runtime::plan::SubtaskPlan;
use crate::runtime::plausibility::plausible_until_ms;

/// The settings for turning a source's rows into the rows of its table.
pub struct ReaderRules {
    /// The calls that precede `calc`.
    pub(super) calls: Option<Rc<SourceCalls>>,
    /// Computed columns and projection.
    pub(super) calc: Option<Calc>,
    /// The handler of malformed records, unless they fail the job.
    pub(super) errors: Option<ErrorHandler>,
    /// In a rebuild, recognises the malformed records that the old version has reported.
    pub(super) is_repeated: Option<RepetitionCheck>,
    /// The watermark generator, which reads the output columns of `calc`.
    pub(super) watermark: Option<WatermarkGenerator>,
    /// The event-time column, if an operator fails on a row in which it is NULL.
    pub(super) required_time_column: Option<usize>,
    /// Whether, in a rebuild, the old version has reported the rows in which that column is NULL.
    pub(super) are_null_times_repeated: bool,
    pub(super) idle_timeout: Option<Duration>,
    /// Set if quiet input follows the clock. A shadow follows its original instead.
    pub(super) max_lag: Option<Duration>,
    /// Whether other subtasks that feed the same operator can become idle.
    pub(super) may_have_idle_peers: bool,
    /// The lowest watermark that the source's subtasks had emitted when the restored snapshot was taken.
    pub(super) restored_ms: i64,
    pub(super) lateness: Lateness,
    /// The times at which the source's watermark affects the job's output.
    pub(super) borders: Borders,
    pub(super) alignment: Alignment,
    /// Set if the subtask's event time depends on other subtasks or on the discovery of splits.
    pub(super) peers: Option<PeerLink>,
    /// Set if the job has a TTL, which must pause while the source's server hangs.
    pub(super) response_monitor: Option<ResponseMonitor>,
    pub(super) limits: BatchLimits,
    /// Adjusts the source's [batch size](crate::source::SourceContext::batch_size) to the subtask's throughput.
    pub(super) sizer: BatchSizer,
}

/// The watermark that decides whether a row is late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lateness {
    /// The watermark of the operator that receives the row.
    Operator,
    /// The watermark of the preceding rows, which is the operator's watermark while no other split feeds it.
    SingleSplit(Borders),
    /// The watermark of the preceding rows of the same split, however many splits there are.
    Partition(Borders),
}

impl ReaderRules {
    /// Returns the rules of `source`. `is_open` is set if its table may get more splits.
    pub(crate) fn new(
        plan: &SubtaskPlan,
        source: &Operator,
        spec: &SourceSpec,
        is_open: bool,
        limits: BatchLimits,
        sizer: BatchSizer,
    ) -> Result<Self> {
        let options = &plan.graph.options;
        let calc = spec.calc.as_ref().map(|calc| Calc::from_spec(calc, spec.calc_input(), &source.schema));
        let generator = |watermark| WatermarkGenerator::from_spec(watermark, &source.schema, &options.local_time_zone);
        let peers = SourcePeers::of(&plan.graph, source);
        let chains = plan.graph.chain_of_each();
        let subtasks = peers.aligned_with.iter().filter_map(|id| chains.get(id)).map(|(_, count)| count.get()).sum();
        let has_peers = peers.merged_with.len() > 1 || (peers.alignment != Alignment::Off && subtasks > 1);
        let link = match &spec.watermark {
            Some(watermark) if plan.has_job_manager && (is_open || has_peers) => {
                let interval = watermark.limits.update_interval_ms.map(Duration::from_millis);
                Some(PeerLink::new(peers.alignment, subtasks, interval, Instant::now()))
            }
            _ => None,
        };
        let has_timeout = peers.merged_with.iter().any(|id| idle_timeout_ms(&plan.graph, *id) > 0);
        let timeout_ms = idle_timeout_ms(&plan.graph, source.id);
        let parts = plan.restore.iter().flat_map(|restore| &restore.operators);
        let own_parts = parts.filter(|part| Some(&part.uid) == source.uid.as_ref());
        let is_shadow = source.uid.as_deref().and_then(ShadowRole::parse).is_some();
        let former_steps = options.former_steps(source.id).unwrap_or_default();
        let has_required_time = |step: &FormerStep| {
            let old = plan.graph.operator(step.operator).filter(|_| step.has_same_event_time);
            old.is_some_and(|old| SourcePeers::of(&plan.graph, old).alignment != Alignment::Off)
        };
        Ok(Self {
            restored_ms: own_parts.map(|part| part.watermark_ms).min().unwrap_or(i64::MIN),
            calls: None,
            calc: calc.transpose()?.map(|calc| calc.succeeding(FormerCalc::all(&plan.graph, source.id))),
            errors: None,
            is_repeated: None,
            required_time_column: spec
                .watermark
                .as_ref()
                .filter(|_| peers.alignment != Alignment::Off)
                .map(|watermark| watermark.column),
            are_null_times_repeated: former_steps.iter().any(has_required_time),
            watermark: spec.watermark.as_ref().map(generator).transpose()?,
            idle_timeout: (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms)),
            max_lag: spec
                .watermark
                .as_ref()
                .and_then(|watermark| watermark.limits.max_lag_ms)
                .filter(|_| !is_shadow)
                .map(Duration::from_millis),
            may_have_idle_peers: has_timeout && has_peers && link.is_some(),
            lateness: Lateness::of(plan, &peers),
            borders: if is_shadow { Borders::NONE } else { output_borders(&plan.graph) },
            alignment: peers.alignment,
            peers: link,
            response_monitor: ResponseMonitor::of(&plan.graph, Instant::now()).filter(|_| plan.has_job_manager),
            limits,
            sizer,
        })
    }

    /// Returns whether the following rows may disprove an implausible watermark that was restored.
    pub(super) fn doubts_restored_watermarks(&self) -> bool {
        self.restored_ms <= plausible_until_ms() && !matches!(self.lateness, Lateness::Partition(_))
    }

    /// Sets the calls of user-defined functions on which the watermark depends.
    pub(crate) fn with_calls(self, calls: Option<Rc<SourceCalls>>) -> Self {
        Self { calls, ..self }
    }

    /// Sets the check for the malformed records that are not reported again.
    pub(crate) fn with_repetition_check(self, is_repeated: Option<RepetitionCheck>) -> Self {
        Self { is_repeated, ..self }
    }

    /// Sets the handler of malformed records, and of rows for which a computed column fails.
    pub(crate) fn handling_errors(self, errors: Option<ErrorHandler>) -> Self {
        Self { calc: self.calc.map(|calc| calc.handling_errors(errors.clone())), errors, ..self }
    }
}

/// Returns the times at which a watermark affects a job's results or its sinks.
fn output_borders(graph: &JobGraph) -> Borders {
    let follows_watermark = |operator: &Operator| matches!(&operator.spec, OperatorSpec::Sink(sink) if sink.connector.kind.follows_watermark(&sink.connector));
    if graph.operators.iter().any(follows_watermark) { Borders::ALL } else { Borders::of(graph) }
}

impl Lateness {
    fn of(plan: &SubtaskPlan, peers: &SourcePeers) -> Self {
        if plan.graph.options.event_time.has_partition_lateness {
            return Self::Partition(Borders::of(&plan.graph));
        }
        // Two scans of one table read the same split.
        let mut tables = BTreeSet::new();
        for source in peers.merged_with.iter().filter_map(|id| plan.graph.operator(*id)) {
            let splits = source.uid.as_ref().and_then(|uid| plan.source_splits.get(uid));
            if !matches!(splits.map(Vec::as_slice), Some([only]) if !only.is_listing()) {
                return Self::Operator;
            }
            if let OperatorSpec::Source(spec) = &source.spec {
                tables.insert(&spec.table);
            }
        }
        if tables.len() == 1 { Self::SingleSplit(Borders::of(&plan.graph)) } else { Self::Operator }
    }

    pub(super) fn on_several_splits(&mut self) {
        if matches!(self, Self::SingleSplit(_)) {
            *self = Self::Operator;
        }
    }
}
