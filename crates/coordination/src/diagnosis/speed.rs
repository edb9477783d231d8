//! Finds out why a job is slow.
//!
//! The subtasks of a slot share one thread, so saturation is a property of the slot: two subtasks that are each busy
//! half of the time saturate it. A subtask that waits for downstream subtasks is reported only if no cause is found.

use std::collections::BTreeMap;

use weir_types::deployment::Placement;
use weir_types::ids::OperatorId;
use weir_types::spelling::plural;

use super::finding::percent;
use super::tracker::SubtaskRates;
use super::{Evidence, Finding, FindingKind, Measurements, OperatorDiagnosis, OperatorKind, Severity, SubtaskReport};
use crate::checkpoint::SubtaskKey;

/// The busy fraction from which a slot is saturated.
const SATURATED: f64 = 0.8;
/// The fraction of time from which a wait limits a subtask.
pub(super) const BLOCKED: f64 = 0.5;
/// The multiple of the mean input rate from which a subtask is overloaded by skew.
const SKEWED: f64 = 1.5;
/// A lag is significant if reading it takes longer than this.
const LAG_SECONDS: f64 = 5.0;

/// The subtasks of one slot, and the fraction of time in which any of them was busy.
#[derive(Default)]
pub(super) struct SlotLoad {
    pub(super) busy: f64,
    subtasks: Vec<SubtaskKey>,
}

pub(super) fn busiest_slot(evidence: &Evidence<'_>, placements: &[Placement]) -> SlotLoad {
    let mut slots: BTreeMap<_, SlotLoad> = BTreeMap::new();
    for placement in placements {
        let key = (placement.chain, placement.index);
        let Some(subtask) = evidence.subtasks.get(&key) else { continue };
        let slot = slots.entry((&placement.task_manager, placement.slot)).or_default();
        slot.busy = (slot.busy + subtask.rates.busy).min(1.0);
        slot.subtasks.push(key);
    }
    slots.into_values().max_by(|left, right| left.busy.total_cmp(&right.busy)).unwrap_or_default()
}

pub(super) fn findings(evidence: &Evidence<'_>, slot: &SlotLoad, job: &Measurements) -> Vec<Finding> {
    let causes = [slow_sink(evidence), slow_state(evidence), bottleneck(evidence, slot, job)];
    let mut findings: Vec<_> = causes.into_iter().flatten().collect();
    if findings.is_empty() {
        findings.extend(backpressure(evidence).or_else(|| slow_source(evidence)));
    }
    findings
}

fn bottleneck(evidence: &Evidence<'_>, slot: &SlotLoad, job: &Measurements) -> Option<Finding> {
    if slot.busy < SATURATED {
        return None;
    }
    let subtasks = slot.subtasks.iter().filter_map(|key| evidence.subtasks.get(key));
    let parts = subtasks.flat_map(|subtask| subtask.rates.operators.iter().map(move |(id, own)| (subtask, *id, own)));
    let (subtask, id, own) = parts.max_by(|(.., left), (.., right)| left.busy.total_cmp(&right.busy))?;
    let index = subtask.progress.subtask.index;
    let OperatorDiagnosis { node, measurements, .. } = evidence.operator(id)?;
    let name = &node.name;
    let share = own.rows_in_per_second / measurements.rows_in_per_second.max(f64::MIN_POSITIVE);
    if share * f64::from(node.parallelism) >= SKEWED {
        let key = match node.partition_key.as_slice() {
            [] => String::new(),
            columns => format!(" in the key ({})", columns.join(", ")),
        };
        let message = format!(
            "{name} is the bottleneck because of skew{key}: subtask {index} of {} receives {} of its rows.",
            node.parallelism,
            percent(share)
        );
        let advice = if evidence.operator(OperatorId(node.chain.0))?.node.kind == OperatorKind::Source {
            "Spread the input evenly over at least as many partitions or files as there are subtasks."
        } else {
            "More subtasks do not help with a frequent key, which the subtask's warning shows. Filter it out, or add a \
             column to the key."
        };
        return Some(Finding::new(FindingKind::Skew, message, advice).at(id, Some(index)));
    }
    let message = format!(
        "{name} (operator {id}) is the bottleneck: it computes {} of the time, in a slot that is {} busy.",
        percent(own.busy),
        percent(slot.busy)
    );
    let advice = if node.can_scale {
        "Raise the parallelism with `weir rescale`, or make this part of the query cheaper."
    } else {
        "This operator cannot have more subtasks. Give it a key, or filter or aggregate its input first."
    };
    // A job that reads files or generated rows is expected to run at full speed.
    let severity = if is_lagging(job) { Severity::Warning } else { Severity::Info };
    Some(Finding { severity, ..Finding::new(FindingKind::Bottleneck, message, advice).at(id, Some(index)) })
}

fn slow_sink(evidence: &Evidence<'_>) -> Option<Finding> {
    let subtask = most_blocked(evidence, |rates| rates.sink_wait)?;
    let sinks: Vec<_> =
        operators_of(evidence, subtask).filter(|operator| operator.node.kind == OperatorKind::Sink).collect();
    let names: Vec<_> = sinks.iter().map(|sink| sink.node.name.as_str()).collect();
    let message = format!(
        "{} is the bottleneck: it waits for its destination {} of the time.",
        names.join(" or "),
        percent(subtask.rates.sink_wait)
    );
    let advice = "Check that the system or client that receives the rows is reachable and keeps up.";
    Some(
        Finding::new(FindingKind::SlowSink, message, advice)
            .at(sinks.first()?.node.id, Some(subtask.progress.subtask.index)),
    )
}

fn slow_state(evidence: &Evidence<'_>) -> Option<Finding> {
    let subtask = most_blocked(evidence, |rates| rates.state_wait)?;
    let OperatorDiagnosis { node, measurements, .. } = operators_of(evidence, subtask).max_by_key(|operator| {
        let is_lookup = operator.node.kind == OperatorKind::LookupJoin;
        (operator.measurements.disk_bytes, is_lookup, operator.measurements.state_bytes)
    })?;
    let (resource, advice) = if node.kind == OperatorKind::LookupJoin {
        ("its lookup table", "Check that the lookup table is reachable, or make it smaller.")
    } else if measurements.disk_bytes == 0 {
        (
            "a user-defined function or its restored state",
            "Check that the job's functions return, and how long they take.",
        )
    } else {
        ("state on disk", "Raise the TaskManagers' `memory_budget`, add TaskManagers, or set a state TTL.")
    };
    let message = format!(
        "{} is the bottleneck: it waits for {resource} {} of the time.",
        node.name,
        percent(subtask.rates.state_wait)
    );
    Some(Finding::new(FindingKind::SlowState, message, advice).at(node.id, Some(subtask.progress.subtask.index)))
}

fn backpressure(evidence: &Evidence<'_>) -> Option<Finding> {
    // The blocked subtask that is furthest downstream is closest to the cause.
    let subtask = evidence.subtasks.values().rfind(|subtask| subtask.rates.output_wait >= BLOCKED)?;
    let node = &operators_of(evidence, subtask).last()?.node;
    let message = format!(
        "{} waits for downstream subtasks {} of the time, although none of them is saturated.",
        node.name,
        percent(subtask.rates.output_wait)
    );
    let advice = "Check the network and the CPU load of the TaskManagers, and the alignment time of checkpoints.";
    Some(Finding::new(FindingKind::Backpressure, message, advice).at(node.id, Some(subtask.progress.subtask.index)))
}

fn slow_source(evidence: &Evidence<'_>) -> Option<Finding> {
    let mut sources = evidence.operators.iter().filter(|operator| operator.node.kind == OperatorKind::Source);
    sources.find_map(|OperatorDiagnosis { node, measurements, .. }| {
        let lag = measurements.lag?;
        let earlier = evidence.subtasks_of(node.chain).filter_map(|subtask| subtask.rates.earlier_lag);
        if !is_lagging(measurements) || !(1..=lag).contains(&earlier.fold(0, u64::saturating_add)) {
            return None;
        }
        let message = format!(
            "{} is {} behind and is not catching up, although no slot is saturated.",
            node.name,
            plural(lag, "record")
        );
        let advice =
            "Check the system that it reads and the network to it, and look for a transaction that stays open.";
        Some(Finding::new(FindingKind::SlowSource, message, advice).at(node.id, None))
    })
}

pub(super) fn is_lagging(measurements: &Measurements) -> bool {
    measurements.lag.is_some_and(|lag| lag as f64 > measurements.rows_in_per_second * LAG_SECONDS)
}

fn most_blocked<'e, 'a>(evidence: &'e Evidence<'a>, wait: fn(&SubtaskRates) -> f64) -> Option<&'e SubtaskReport<'a>> {
    let blocked = evidence.subtasks.values().filter(|subtask| wait(&subtask.rates) >= BLOCKED);
    blocked.max_by(|left, right| wait(&left.rates).total_cmp(&wait(&right.rates)))
}

fn operators_of<'e>(
    evidence: &'e Evidence<'_>,
    subtask: &SubtaskReport<'_>,
) -> impl Iterator<Item = &'e OperatorDiagnosis> {
    let chain = subtask.progress.subtask.chain;
    evidence.operators.iter().filter(move |operator| operator.node.chain == chain)
}
