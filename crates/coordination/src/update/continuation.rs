//! Determines the splits and reader groups with which the sources of the new version continue those of the old one.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Result;
use weir_types::connector::{OptionEffect, TableRelation};
use weir_types::graph::{JobGraph, Operator, SourceSpec};
use weir_types::snapshot::SplitPosition;
use weir_types::update::PartialResult;

use super::appends::is_same;
use super::operators::find;
use super::sink_table::Sink;
use super::sources::{record, rename_group, scan};
use super::{UpdateInput, copies, listings, obstacle};
use crate::metadata::{JobVersion, SourceRecord};

/// The beginning of the names of the options that choose a start position.
const START_OPTIONS: &str = "scan.startup.";

/// A source in one version.
#[derive(Clone, Copy)]
struct Source<'a> {
    record: &'a SourceRecord,
    operator: &'a Operator,
    spec: &'a SourceSpec,
}

impl<'a> Source<'a> {
    fn new(graph: &'a JobGraph, record: &'a SourceRecord) -> Option<Self> {
        let operator = find(graph, &record.uid)?;
        Some(Self { record, operator, spec: scan(operator)? })
    }

    fn splits(self) -> BTreeMap<&'a String, &'a SplitPosition> {
        self.record.splits.iter().map(|split| (&split.split, split)).collect()
    }
}

/// Returns the new version. A table that the job reads already keeps its splits and its reader group.
pub(super) fn carry_over(input: &UpdateInput<'_>, graph: JobGraph) -> Result<JobVersion> {
    let mut sources = Vec::new();
    for new in input.sources.iter().filter_map(|source| Source::new(input.graph, source)) {
        let mut source = new.record.clone();
        if let Some(old) = record(&input.job.sources, &source.uid).and_then(|old| Source::new(&input.job.graph, old)) {
            source.splits = continued_splits(input, old, new)?;
            source.group.clone_from(&old.record.group);
            source.backlog.clone_from(&old.record.backlog);
        } else {
            check_start(input, new)?;
            if source.group.as_ref().map(|group| group.name.as_str()) != new.spec.connector.text("group") {
                rename_group(input, &mut source)?;
            }
        }
        sources.push(source);
    }
    Ok(JobVersion { graph, sources })
}

/// Reports the sources that ignore a new start position. No rebuild repairs them, because it starts where the job did.
pub(super) fn ignored_starts(input: &UpdateInput<'_>) -> Vec<PartialResult> {
    let ignored = |source: &SourceRecord| {
        let [old, new] = [&input.job.graph, input.graph].map(|graph| find(graph, &source.uid).and_then(scan));
        let key = old?.connector.changed_option(&new?.connector, OptionEffect::Range)?;
        Some(PartialResult {
            uid: source.uid.clone(),
            detail: format!("the new '{key}' has no effect, because the table continues at its positions"),
            update: input.number,
            since: None,
            // A replay still finds the rows that the sinks have received.
            has_known_keys: true,
        })
    };
    input.sources.iter().filter_map(ignored).collect()
}

/// Returns the old splits, with those of added topics and without those of removed ones.
fn continued_splits(input: &UpdateInput<'_>, old: Source<'_>, new: Source<'_>) -> Result<Vec<SplitPosition>> {
    let table = &new.spec.table;
    // A table that is being read no longer needs its start.
    let [before, after] = [old, new].map(|source| {
        let mut range = source.spec.connector.options_affecting(&[OptionEffect::Range]);
        range.retain(|key, _| !(input.accepts_partial() && key.starts_with(START_OPTIONS)));
        range.retain(|key, _| source.spec.connector.non_default(key).is_some());
        range
    });
    if before != after {
        return Err(obstacle(format!("table {table} starts or ends at another position")));
    }
    if old.record.has_listing_split() {
        listings::check_partitions(old.spec, new.spec)?;
    }
    let mut splits = old.record.splits.clone();
    let relation = input.identities.relation(&old.spec.connector, &new.spec.connector);
    // Of the tables that continue another, only generators share no data with it.
    if matches!(relation, TableRelation::Same | TableRelation::Different) {
        return Ok(splits);
    }
    let listed = new.splits();
    if input.accepts_partial() {
        splits.retain(|split| listed.contains_key(&split.split));
    }
    let needs_proof = relation == TableRelation::Unknown && !input.accepts_partial();
    for split in &splits {
        let fits =
            |new: &&SplitPosition| !split.context.is_other_log(&new.context) && (!needs_proof || is_same(split, new));
        if !listed.get(&split.split).is_some_and(fits) {
            return Err(obstacle(format!(
                "table {table} is not known to have the same split {} as before",
                split.split
            )));
        }
    }
    let known = old.splits();
    // Discovery adds the new partitions of a known log, from their beginning.
    let logs: BTreeSet<_> = known.values().filter_map(|split| split.context.log_id.as_ref()).collect();
    let is_added = |split: &&SplitPosition| {
        !known.contains_key(&split.split) && split.context.log_id.as_ref().is_none_or(|log| !logs.contains(log))
    };
    for split in new.record.splits.iter().filter(is_added) {
        let extent = input.extents.get(&new.record.uid).and_then(|extents| extents.get(&split.split));
        let has_backlog = extent.is_none_or(|extent| extent.end > split.offset);
        if has_backlog
            && !input.accepts_partial()
            && input.graph.downstream(new.operator.id).into_iter().any(|consumer| consumer.spec.is_timed())
        {
            return Err(obstacle(format!("the past records of split {} of table {table} would be late", split.split)));
        }
        splits.push(split.clone().joining());
    }
    Ok(splits)
}

/// Rejects a new table that replaces input of an existing sink, but skips records that the job has read. That happens if
/// they have expired, or if the table starts at the offsets that the job itself has committed.
fn check_start(input: &UpdateInput<'_>, new: Source<'_>) -> Result<()> {
    // A copy has all current rows, whatever its position in the log.
    if copies::is_copyable(new.spec) {
        return Ok(());
    }
    let consumers = input.graph.downstream(new.operator.id);
    if !Sink::all(&input.job.graph).any(|sink| consumers.iter().any(|consumer| consumer.uid == sink.operator.uid)) {
        return Ok(());
    }
    // A new table reads all files that exist.
    if new.record.has_listing_split() {
        return Ok(());
    }
    let listed = new.splits();
    for old in input.job.sources.iter().filter_map(|source| Source::new(&input.job.graph, source)) {
        let relation = input.identities.relation(&old.spec.connector, &new.spec.connector);
        if relation == TableRelation::Different || input.accepts_partial() {
            continue;
        }
        let starts = input.histories.get(&old.record.uid).and_then(|history| history.starts.as_ref());
        for (name, _) in old.splits().into_iter().filter(|(_, split)| !split.is_listing()) {
            let start = starts.and_then(|starts| starts.get(name)).copied().unwrap_or(0);
            if listed.get(name).map_or(relation == TableRelation::Same, |split| split.offset > start) {
                return Err(obstacle(format!(
                    "table {} would skip records of split {name} that the job has read",
                    new.spec.table
                )));
            }
        }
    }
    Ok(())
}
