//! Starts a log that an update has removed, and that a later version reads again, where the job first started it.
//!
//! Its options would start it at today's end, oldest record or committed offsets, and the results would lack the records
//! before that position.

use std::collections::BTreeMap;

use weir_types::Result;
use weir_types::connector::{Replay, TableIdentities, TableIdentity, TableRelation};
use weir_types::graph::{JobGraph, SourceSpec};
use weir_types::snapshot::{OffsetContext, SplitPosition};
use weir_types::update::{OutputHistory, ShadowRole, UpdateRecipe};

use super::UpdateInput;
use super::operators::find;
use super::sink_table::Sink;
use super::sources::{check_available, record, scan};
use crate::metadata::{JobRecord, JobVersion, SourceRecord};

fn is_log(spec: &SourceSpec) -> bool {
    let kind = spec.connector.kind;
    kind.descriptor().replay == Replay::ToOffset && kind.generator().is_none() && !kind.descriptor().captures_changes
}

/// Returns `sources`, the records that a new job with `graph` would have, with the first offsets of the returning logs. A
/// log whose rows reach only new tables is new to them, and starts as its options specify.
pub(super) fn with_former_starts(
    job: &JobRecord,
    graph: &JobGraph,
    history: &OutputHistory,
    identities: &TableIdentities,
    sources: &[SourceRecord],
) -> Vec<SourceRecord> {
    let has_earlier_rows = |sink: &Sink<'_>| {
        let table = identities.of(&sink.spec.connector);
        find(&job.graph, sink.uid()).is_some()
            || history.former_sinks.iter().any(|former| former.relation(&table) != TableRelation::Different)
    };
    let starts_of = |source: &SourceRecord| {
        let operator = find(graph, &source.uid).filter(|_| record(&job.sources, &source.uid).is_none())?;
        let table = identities.of(&scan(operator).filter(|spec| is_log(spec))?.connector);
        let consumers = graph.downstream(operator.id);
        let mut sinks = Sink::all(graph).filter(|sink| consumers.iter().any(|other| other.id == sink.operator.id));
        let (_, starts) = history.former_starts.iter().find(|(old, _)| old.relation(&table) == TableRelation::Same)?;
        sinks.any(|sink| has_earlier_rows(&sink)).then_some(starts)
    };
    let mut sources = sources.to_vec();
    for source in &mut sources {
        let Some(starts) = starts_of(source) else { continue };
        for split in source.splits.iter_mut().filter(|split| !split.is_listing()) {
            // A partition that was created later is read from its beginning.
            let start = starts.get(&split.split).copied().unwrap_or(0);
            if start < split.offset {
                let context = OffsetContext { epoch: None, is_epoch_inferred: false, ..split.context.clone() };
                *split = SplitPosition { context, ..SplitPosition::new(split.split.clone(), start, split.end) };
            }
        }
    }
    sources
}

/// Checks that the added tables which no rebuild reads still have the records after their positions.
pub(super) fn check_input(
    input: &UpdateInput<'_>,
    new: &JobVersion,
    combined: Option<&JobVersion>,
    recipe: &UpdateRecipe,
) -> Result<()> {
    for source in new.sources.iter().filter(|source| record(&input.job.sources, &source.uid).is_none()) {
        let shadows = [ShadowRole::Replay, ShadowRole::Next].map(|role| role.uid(&source.uid));
        let has_shadow = combined.is_some_and(|both| shadows.iter().any(|uid| record(&both.sources, uid).is_some()));
        let spec = find(input.graph, &source.uid).and_then(scan).filter(|spec| is_log(spec) && !has_shadow);
        let Some(spec) = spec else { continue };
        let resumed = recipe.resumed.iter().filter(|resumed| resumed.uid == source.uid);
        let mut source = source.clone();
        for position in resumed.flat_map(|resumed| &resumed.splits) {
            source
                .splits
                .iter_mut()
                .filter(|split| split.split == position.split)
                .for_each(|split| split.clone_from(position));
        }
        check_available(input, spec, &source, "")?;
    }
    Ok(())
}

/// Returns [`OutputHistory::former_starts`] after an update.
pub(super) fn former_starts(input: &UpdateInput<'_>) -> Vec<(TableIdentity, BTreeMap<String, u64>)> {
    let mut all = input.output.former_starts.clone();
    for source in input.job.sources.iter().filter(|source| record(input.sources, &source.uid).is_none()) {
        let Some(spec) = find(&input.job.graph, &source.uid).and_then(scan).filter(|spec| is_log(spec)) else {
            continue;
        };
        let table = input.identities.of(&spec.connector);
        // If the first job is no longer known, only a log that has all of its records can return.
        let starts = input.histories.get(&source.uid).and_then(|history| history.starts.clone()).unwrap_or_default();
        all.retain(|(other, _)| other.relation(&table) != TableRelation::Same);
        all.push((table, starts));
    }
    all
}
