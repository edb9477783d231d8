//! Determines the splits and reader groups of the shadow sources, and checks that past input exists.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::connector::Replay;
use weir_types::graph::{JobGraph, Operator, OperatorSpec, SourceSpec};
use weir_types::ids::{GroupName, OperatorUid};
use weir_types::listing::Skipped;
use weir_types::materialized::TableChangelog;
use weir_types::snapshot::{OffsetContext, SplitPosition};
use weir_types::update::{ShadowRole, UpdateRecipe};
use weir_types::{Error, Result};

use super::open_windows::OpenWindows;
use super::operators::{find, needs_versions, uid};
use super::rollback::ReplayStarts;
use super::{UpdateInput, copies, listings, obstacle, resync};
use crate::checkpoint::short;
use crate::metadata::{JobRecord, JobVersion, SourceRecord, State};

/// Whether a log deletes the records that a later one with the same key has replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compaction {
    /// The log with this description does, such as `stream shop/stock`.
    Enabled(String),
    /// The settings of the topic with this name cannot be read.
    Unknown(String),
}

/// The input that a source has read.
#[derive(Clone, Debug, Default)]
pub struct SourceHistory {
    /// The start offsets by split, before any restore, or `None` if the job that started there is unknown.
    pub(super) starts: Option<BTreeMap<String, u64>>,
    /// The positions in the job's newest snapshot, by split.
    pub(super) positions: BTreeMap<String, SplitPosition>,
}

/// Returns a job, followed by the jobs from whose snapshots it descends.
pub(super) fn lineage<'a>(state: &'a State, job: &'a JobRecord) -> impl Iterator<Item = &'a JobRecord> {
    let jobs = std::iter::successors(Some(job), |job| state.jobs.get(&job.restore.as_ref()?.taken.as_ref()?.job));
    jobs.take(state.jobs.len())
}

/// Returns a source of a restored job if it cannot have taken a position from the snapshot. Its record then has its start.
fn added_since_restore<'a>(state: &State, job: &'a JobRecord, uid: &str) -> Option<&'a SourceRecord> {
    let taken = job.restore.as_ref()?.taken.as_ref()?;
    // The sources of a job are those of a snapshot only if no update has followed the snapshot.
    let origin = state.jobs.get(&taken.job).filter(|origin| origin.first_usable_barrier() <= taken.barrier)?;
    // A source that has disappeared may have passed its position on.
    let is_other = |old: &SourceRecord| old.uid != uid && record(&job.sources, &old.uid).is_some();
    record(&job.sources, uid).filter(|_| origin.import.is_none() && origin.sources.iter().all(is_other))
}

/// Returns the history of each source of a job.
pub fn source_histories(state: &State, job: &JobRecord) -> BTreeMap<OperatorUid, SourceHistory> {
    let first = lineage(state, job).find(|job| job.restore.is_none());
    let offsets = |splits: &[SplitPosition]| splits.iter().map(|split| (split.split.clone(), split.offset)).collect();
    let history = |source: &SourceRecord| {
        let added = || lineage(state, job).find_map(|job| added_since_restore(state, job, &source.uid));
        let start = first.and_then(|first| record(&first.sources, &source.uid)).or_else(added);
        let newest =
            state.recovery_point(&job.id).and_then(|entry| entry.sources.iter().find(|other| other.uid == source.uid));
        let positions = newest.map_or(&source.splits, |newest| &newest.splits).iter();
        let history = SourceHistory {
            starts: start.map(|start| offsets(&start.splits)),
            positions: positions.map(|split| (split.split.clone(), split.clone())).collect(),
        };
        (source.uid.clone(), history)
    };
    job.sources.iter().map(history).collect()
}

pub(super) fn record<'a>(records: &'a [SourceRecord], uid: &str) -> Option<&'a SourceRecord> {
    records.iter().find(|record| record.uid == uid)
}

/// Gives a source a reader group that no other graph of the job uses.
pub(super) fn rename_group(input: &UpdateInput<'_>, source: &mut SourceRecord) -> Result<()> {
    if let Some(group) = &mut source.group {
        group.name = GroupName::new(format!("job-{}-u{}-{}", short(&input.job.id), input.number, source.uid))?;
    }
    Ok(())
}

pub(super) fn scan(operator: &Operator) -> Option<&SourceSpec> {
    match &operator.spec {
        OperatorSpec::Source(spec) => Some(spec),
        _ => None,
    }
}

/// Completes the combined graph with the records of its shadow sources. The shadows of the sources in `incomplete` read
/// only the input that is still available.
pub(super) fn combine(
    input: &UpdateInput<'_>,
    mut graph: JobGraph,
    starts: &ReplayStarts<'_>,
    incomplete: &BTreeSet<&str>,
    recipe: &mut UpdateRecipe,
) -> Result<JobVersion> {
    let mut sources = input.job.sources.clone();
    let old_graph = &input.job.graph;
    let limit = |graph: &JobGraph, id| graph.parallelism_max(&graph.chain_of(id)?.operators);
    for index in 0..graph.operators.len() {
        let shadow = graph.operators[index].clone();
        let Some((spec, (role, original))) = scan(&shadow).zip(ShadowRole::parse(uid(&shadow))) else { continue };
        let table = &spec.table;
        // The rows of a generator in a group are stored by its tables, which need not agree with any earlier output.
        let is_generated = input.graph.options.table_group.is_some() && spec.connector.kind.generator().is_some();
        if spec.connector.kind.descriptor().replay == Replay::Unsupported && !is_generated {
            return Err(obstacle(format!(
                "table {table} must be read again, which connector {} cannot do",
                spec.connector.kind
            )));
        }
        if let OperatorSpec::Source(spec) = &mut graph.operators[index].spec {
            // A shadow must not skip missing records.
            spec.connector.options.remove("properties.auto.offset.reset");
            if let Some(old) = find(old_graph, original).and_then(scan) {
                copies::share_connection(&mut spec.connector, &old.connector);
            }
        }
        let known = record(&input.job.sources, original).or_else(|| record(input.sources, original));
        let known = known.cloned().or_else(|| resync::scan_record(input, original));
        let mut source = known.ok_or_else(|| Error::internal(format!("table {table} has no splits")))?;
        if let Some(leader) = find(old_graph, original) {
            // Each subtask follows the old source's subtask with the same index.
            graph.operators[index].parallelism_max = limit(old_graph, leader.id);
            if limit(&graph, shadow.id) != limit(old_graph, leader.id) {
                return Err(obstacle(format!("table {table} would be read with another parallelism")));
            }
            if incomplete.contains(original) {
                rewind_to_available(input, spec, &mut source)?;
            } else if role != ShadowRole::Next && copies::is_copyable(spec) {
                let newest = input.histories.get(original).map(|history| history.positions.values().cloned().collect());
                source.splits = copies::start(&graph, &shadow, spec, role, &newest.unwrap_or(source.splits))?;
            } else if let Some(start) = starts.get(uid(&shadow)) {
                check_compaction(input, &graph, &shadow, &source)?;
                rewind_to(input, spec, start, &mut source)?;
            } else if role != ShadowRole::Next {
                check_compaction(input, &graph, &shadow, &source)?;
                let windows = OpenWindows::of(input, &graph, recipe, &shadow);
                if rewind(input, spec, windows.as_ref(), &mut source)? {
                    // After a restart, the old version must first close the skipped windows again.
                    let newest = source
                        .splits
                        .iter()
                        .filter_map(|split| input.time_index.samples(original, &split.split).last());
                    recipe.goals.extend(newest.map(|at| (uid(&shadow).to_owned(), at.split.clone(), at.offset)));
                }
            }
        } else if !copies::is_copyable(spec) {
            match starts.get(uid(&shadow)) {
                Some(start) => rewind_to(input, spec, start, &mut source)?,
                None => check_available(input, spec, &source, "")?,
            }
            for split in &source.splits {
                let extent = input.extents.get(original).and_then(|extents| extents.get(&split.split));
                let is_endless = is_generated || (split.end.is_none() && spec.connector.kind.generator().is_some());
                let goal = extent.map_or(if is_endless { 0 } else { u64::MAX }, |extent| extent.end);
                recipe.goals.push((uid(&shadow).to_owned(), split.split.clone(), goal));
            }
        }
        source.uid = uid(&shadow).to_owned();
        source.chain = graph.chain_of(shadow.id).map_or(source.chain, |chain| chain.id);
        rename_group(input, &mut source)?;
        sources.push(source);
    }
    graph.validate()?;
    Ok(JobVersion { graph: graph.at_parallelism(old_graph.options.parallelism)?, sources })
}

/// Rejects the replay of a compacted log, unless only the newest row of each key matters.
fn check_compaction(input: &UpdateInput<'_>, graph: &JobGraph, shadow: &Operator, source: &SourceRecord) -> Result<()> {
    let Some(Compaction::Enabled(log)) = input.compactions.get(&source.uid) else { return Ok(()) };
    let is_upsert = scan(shadow).is_some_and(|spec| spec.connector.is_upsert() || TableChangelog::of(spec).is_some());
    if is_upsert && !graph.downstream(shadow.id).into_iter().any(|it| needs_versions(graph, it)) {
        return Ok(());
    }
    Err(obstacle(format!("{log} of table {} is compacted, so past records may be gone", source.table)))
}

/// Moves each split to the position at which the job started, or to a later one that suffices for `windows`. Checks that
/// the input still exists from there on, and returns whether any is skipped.
fn rewind(
    input: &UpdateInput<'_>,
    spec: &SourceSpec,
    windows: Option<&OpenWindows<'_>>,
    source: &mut SourceRecord,
) -> Result<bool> {
    let table = &spec.table;
    let starts = input.histories.get(&source.uid).and_then(|history| history.starts.as_ref());
    let extents = input.extents.get(&source.uid);
    let mode = spec.connector.text("scan.startup.mode");
    let starts_at_head =
        mode.map_or(!spec.connector.options.contains_key("properties.group.id"), |mode| mode.starts_with("earliest"));
    let listed = listed_splits(input, source);
    let advice = if windows.is_some() { "; try again when the open windows have closed" } else { "" };
    let mut skips_input = false;
    for split in &mut source.splits {
        let name = split.split.clone();
        let fresh = listed.as_ref().and_then(|listed| listed.get(&name));
        let mut samples = input.time_index.samples(&source.uid, &name).iter();
        let sample = windows.and_then(|windows| samples.rfind(|sample| windows.can_start_at(sample)));
        if split.is_listing() {
            let skipped = sample.map(|sample| Skipped::UntilMs(sample.watermark_ms));
            *split = listings::replay_start(table, newest_position(input, &source.uid, split), skipped, advice)?;
            skips_input |= sample.is_some();
            continue;
        }
        if let Some(sample) = sample {
            split.clone_from(sample);
            skips_input = true;
        } else if starts.is_none() && !starts_at_head {
            return Err(obstacle(format!(
                "the position at which table {table} was first read is no longer known{advice}"
            )));
        } else if input.job.restore.is_some() {
            let start = match starts.and_then(|starts| starts.get(&name)) {
                Some(start) => *start,
                None if extents.is_some() => 0,
                None => fresh.map_or(0, |fresh| fresh.offset),
            };
            *split = restarted(split, start);
        }
    }
    check_available(input, spec, source, advice)?;
    Ok(skips_input)
}

/// Returns a split that has not been read, and that starts at `offset`.
fn restarted(split: &SplitPosition, offset: u64) -> SplitPosition {
    let context = OffsetContext { epoch: None, is_epoch_inferred: false, ..split.context.clone() };
    SplitPosition { context, ..SplitPosition::new(split.split.clone(), offset, split.end) }
}

/// Moves each split to the position at which the job started, or to the oldest input after it that still exists. A
/// database table starts with a copy.
fn rewind_to_available(input: &UpdateInput<'_>, spec: &SourceSpec, source: &mut SourceRecord) -> Result<()> {
    let kind = spec.connector.kind;
    let starts = input.histories.get(&source.uid).and_then(|history| history.starts.as_ref());
    let extents = input.extents.get(&source.uid);
    let listed = listed_splits(input, source).unwrap_or_default();
    for split in &mut source.splits {
        let newest = newest_position(input, &source.uid, split);
        let fresh = listed.get(&split.split).copied();
        *split = if copies::is_copyable(spec) {
            kind.copy_start(spec, newest).or_else(|error| fresh.cloned().ok_or(error))?
        } else if split.is_listing() {
            listings::replay_start(&spec.table, newest, Some(Skipped::Deleted), "")?
        } else if kind.generator().is_none() && fresh.is_none_or(|fresh| is_replaced(&split.context, &fresh.context)) {
            newest.clone()
        } else {
            let is_restored = input.job.restore.is_some();
            let start = starts.and_then(|starts| starts.get(&split.split)).copied();
            let start = if is_restored { start.unwrap_or(0) } else { split.offset };
            let head = extents.and_then(|extents| extents.get(&split.split)).map_or(0, |extent| extent.head);
            if is_restored || head > start { restarted(split, start.max(head)) } else { split.clone() }
        };
    }
    Ok(())
}

/// Moves each split to its position in `start`. A split that the job has found since then stays at its beginning.
fn rewind_to(
    input: &UpdateInput<'_>,
    spec: &SourceSpec,
    start: &[SplitPosition],
    source: &mut SourceRecord,
) -> Result<()> {
    let mut positions: BTreeMap<_, _> = start.iter().map(|position| (&position.split, position)).collect();
    for split in &mut source.splits {
        let position = positions.remove(&split.split);
        if split.is_listing() {
            let skipped = position.map(|position| listings::read_before(&spec.table, position)).transpose()?;
            *split = listings::replay_start(&spec.table, newest_position(input, &source.uid, split), skipped, "")?;
        } else if let Some(position) = position {
            split.clone_from(position);
        }
    }
    if let Some(name) = positions.keys().next() {
        return Err(obstacle(format!("the job no longer reads split {name} of table {}", spec.table)));
    }
    check_available(input, spec, source, "")
}

/// Returns the position in the job's newest snapshot of the split that begins at `start`.
fn newest_position<'a>(input: &'a UpdateInput<'_>, source: &str, start: &'a SplitPosition) -> &'a SplitPosition {
    input.histories.get(source).and_then(|history| history.positions.get(&start.split)).unwrap_or(start)
}

/// Returns the splits that a table has now, by name, if the new version reads it.
fn listed_splits<'a>(
    input: &UpdateInput<'a>,
    source: &SourceRecord,
) -> Option<BTreeMap<&'a String, &'a SplitPosition>> {
    Some(record(input.sources, &source.uid)?.splits.iter().map(|split| (&split.split, split)).collect())
}

/// Checks that the input after the positions of `source` still exists. `advice` ends the error.
pub(super) fn check_available(
    input: &UpdateInput<'_>,
    spec: &SourceSpec,
    source: &SourceRecord,
    advice: &str,
) -> Result<()> {
    let table = &spec.table;
    let extents = input.extents.get(&source.uid);
    let listed = listed_splits(input, source);
    for split in source.splits.iter().filter(|split| !split.finished && spec.connector.kind.generator().is_none()) {
        if split.is_listing() {
            continue;
        }
        let name = &split.split;
        let fresh = listed.as_ref().and_then(|listed| listed.get(name));
        if listed.is_some() && fresh.is_none() {
            return Err(obstacle(format!("split {name} of table {table} no longer exists{advice}")));
        }
        if fresh.is_some_and(|fresh| is_replaced(&split.context, &fresh.context)) {
            return Err(obstacle(format!("split {name} of table {table} has changed since the job found it{advice}")));
        }
        if let Some(extent) = extents.and_then(|extents| extents.get(name)).filter(|extent| extent.head > split.offset)
        {
            return Err(obstacle(format!(
                "table {table} no longer has the records from offset {} to {} of {name}{advice}",
                split.offset,
                extent.head - 1
            )));
        }
    }
    Ok(())
}

/// Returns whether a log was created again or a file was rewritten. The state of a file's split identifies its version, whereas a
/// split that begins without a state has only its reader's progress there.
fn is_replaced(known: &OffsetContext, current: &OffsetContext) -> bool {
    known.is_other_log(current)
        || (!known.state.is_empty() && !current.state.is_empty() && known.state != current.state)
}

/// Estimates the number of records that a shadow of the source `original` reads.
pub(super) fn records_to_read(input: &UpdateInput<'_>, original: &str, shadow: &SourceRecord) -> u64 {
    let remaining = |split: &SplitPosition| {
        let end = input.extents.get(original).and_then(|extents| Some(extents.get(&split.split)?.end));
        let end = end.or_else(|| Some(input.histories.get(original)?.positions.get(&split.split)?.offset));
        end.unwrap_or(0).saturating_sub(split.offset)
    };
    shadow.splits.iter().map(remaining).fold(0, u64::saturating_add)
}
