//! Plans a resync, which copies captured tables again and corrects the state and the sinks that depend on them.
//!
//! A resync is an update from the job's graph, with the sources of these tables halted, to the same graph without. All
//! state after a halted source is therefore rebuilt. The old results cannot be replayed, because the tables have changed.
//! If no state has them, they are read from the sink's table.
//!
//! Invariant: no row reaches a table while it is being read back, because all of its unbounded sources are halted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_schema::{Field, Schema};
use weir_types::connector::SinkStorage;
use weir_types::dead_letters::{ERROR_MODE, ERROR_PERCENT_MAX, ERROR_TARGET};
use weir_types::graph::{Edge, Exchange, JobGraph, Operator, OperatorSpec, Output, SourceSpec};
use weir_types::ids::{ChainId, OperatorId, OperatorUid, Parallelism};
use weir_types::output::{CommittedSink, commits_one_state};
use weir_types::update::{ShadowRole, SinkCorrection, StoredRows, UpdateRecipe};
use weir_types::{Code, Error, Result};

use super::operators::{find, uid, upstream};
use super::results::{Origins, collect};
use super::shadow::Branch;
use super::sink_table::{Sink, SinkTable};
use super::sources::{record, scan};
use super::{OBSTACLE, UpdateDesign, UpdateInput, group, obstacle};
use crate::metadata::{JobVersion, SourceRecord};

/// The end of the uid of the scan that reads a sink's table.
const SCAN_SUFFIX: &str = "-stored";

/// The beginning of the message for a job whose graph allows no resync.
const IMPOSSIBLE: &str = "the job cannot be resynchronised: ";

/// The choices of a resync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resync {
    /// Whether upsert tables are compared with the results even if state has their old rows, and all other rows are deleted.
    pub prunes: bool,
    /// Whether an upsert table receives the rows that state considers unchanged too.
    pub rewrites: bool,
    /// Whether the job was resumed with halted sources, so that its sinks may hold rows from after its snapshot.
    pub is_resumed: bool,
}

impl Resync {
    /// Halts the sources of the named tables, or of all captured tables if there are no names. Also halts the sources
    /// that must be copied together with a halted one.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the job does not capture such a table.
    pub fn halt_sources(self, graph: &mut JobGraph, tables: &[String]) -> Result<()> {
        let names: BTreeSet<&str> = graph.operators.iter().filter_map(captured).map(|spec| &*spec.table).collect();
        if names.is_empty() {
            return Err(Error::invalid(format!("job {} reads no CDC table", graph.name)));
        }
        if let Some(unknown) = tables.iter().find(|table| !names.contains(table.as_str())) {
            return Err(Error::invalid(format!("job {} has no CDC table {unknown}", graph.name))
                .with_hint(format!("Its CDC tables are: {}.", Vec::from_iter(names).join(", "))));
        }
        // Every commit, and every refresh of a group, must show one state of the database, so no table can advance without
        // the others.
        let halts_all = tables.is_empty() || commits_one_state(graph) || graph.options.table_group.is_some();
        let is_wanted = |spec: &SourceSpec| halts_all || spec.connector.is_halted() || tables.contains(&spec.table);
        let wanted = graph.operators.iter().filter(|operator| captured(operator).is_some_and(is_wanted));
        let mut halted: BTreeSet<OperatorId> = wanted.map(|operator| operator.id).collect();
        let mut writers = BTreeMap::<&str, Vec<Sink<'_>>>::new();
        for sink in Sink::all(graph) {
            writers.entry(&sink.spec.table).or_default().push(sink);
        }
        let read_back = writers.values().filter(|sinks| self.reads_back(graph, sinks));
        let mut groups: Vec<Vec<OperatorId>> = read_back
            .map(|sinks| endless_sources(graph, sinks).filter(|source| captured(source).is_some()))
            .map(|sources| sources.map(|source| source.id).collect())
            .collect();
        while let Some(index) = groups.iter().position(|group| group.iter().any(|source| halted.contains(source))) {
            halted.extend(groups.swap_remove(index));
        }
        for operator in graph.operators.iter_mut().filter(|operator| halted.contains(&operator.id)) {
            if let OperatorSpec::Source(spec) = &mut operator.spec {
                spec.connector.set_halted(true);
            }
        }
        Ok(())
    }

    /// Returns whether the old rows of the statements that write one table must come from that table.
    fn reads_back(self, graph: &JobGraph, sinks: &[Sink<'_>]) -> bool {
        let can_read_back = |sink: &Sink<'_>| sink.spec.connector.kind.read_back(&sink.spec.connector).is_some();
        let is_possible =
            sinks.iter().all(can_read_back) && endless_sources(graph, sinks).all(|source| captured(source).is_some());
        sinks.iter().any(|sink| Origins::Complete.paths(graph, sink.operator).is_none())
            || (is_possible && (self.prunes || self.has_unrecorded_writes(graph, sinks)))
    }

    fn has_unrecorded_writes(self, graph: &JobGraph, sinks: &[Sink<'_>]) -> bool {
        let committed = CommittedSink::of(graph);
        self.is_resumed && sinks.iter().any(|sink| committed.iter().all(|other| other.uid != sink.uid()))
    }
}

/// Returns the uids of a graph's halted sources.
pub fn halted_sources(graph: &JobGraph) -> BTreeSet<OperatorUid> {
    graph.operators.iter().filter(|operator| is_halted(operator)).map(|operator| uid(operator).to_owned()).collect()
}

pub(super) fn is_halted(operator: &Operator) -> bool {
    scan(operator).is_some_and(|spec| spec.connector.is_halted())
}

pub(super) fn captured(operator: &Operator) -> Option<&SourceSpec> {
    scan(operator).filter(|spec| spec.connector.kind.descriptor().captures_changes && is_endless(spec))
}

fn is_endless(spec: &SourceSpec) -> bool {
    !spec.connector.kind.is_bounded(&spec.connector)
}

pub(super) fn endless_sources<'g>(
    graph: &'g JobGraph,
    sinks: &[Sink<'_>],
) -> impl Iterator<Item = &'g Operator> + use<'g> {
    let feeders: Vec<_> = sinks.iter().flat_map(|sink| upstream(graph, sink.operator.id, |_| false)).collect();
    feeders.into_iter().filter(|feeder| scan(feeder).is_some_and(is_endless))
}

/// Returns, for each source whose rows reach an operator of the new version, whether a resync copies it.
pub(super) fn copied_origins(input: &UpdateInput<'_>, id: OperatorId) -> Vec<bool> {
    if input.strategy.resync.is_none() {
        return vec![false];
    }
    let feeders = upstream(input.graph, id, |_| false).into_iter().chain(input.graph.operator(id));
    let sources = feeders.filter(|feeder| scan(feeder).is_some());
    sources.map(|source| find(&input.job.graph, uid(source)).is_some_and(is_halted)).collect()
}

/// Plans the reading of a table's old rows from the table itself, if a resync needs that. The scan and its collector are
/// added to `past`, which has no other operators.
pub(super) fn stored_rows(
    input: &UpdateInput<'_>,
    table: &SinkTable<'_>,
    past: &mut Branch,
) -> Result<Option<StoredRows>> {
    let graph = &input.job.graph;
    let Some(resync) = input.strategy.resync.filter(|resync| resync.reads_back(graph, &table.old)) else {
        return Ok(None);
    };
    let sink = table.old[0];
    let name = &sink.operator.name;
    let from = OperatorId(past.graph.operators.last().map_or(0, |last| last.id.0 + 1));
    let Some(source) = scan_of(sink, from) else {
        let reason = format!("the rows of {name} are in no operator's state, and cannot be read back");
        let detail = "Only JDBC tables with a primary key can be. A table with 'changelog-mode' = 'upsert' keeps its rows in state.";
        let error = obstacle(reason);
        return Err(if sink.storage() == SinkStorage::Stored { error.with_detail(detail) } else { error });
    };
    if let Some(source) = endless_sources(graph, &table.old).find(|source| !is_halted(source)) {
        return Err(obstacle(format!("{name} cannot be read back while it receives the rows of {}", source.name)));
    }
    let collector = Operator { id: OperatorId(from.0 + 1), ..sink.operator.clone() };
    let exchange = Exchange::Hash { keys: sink.spec.primary_key.clone() };
    past.graph.edges.push(Edge { from, output: Output::Main, to: collector.id, input: 0, exchange });
    past.graph.operators.extend([source, collector.clone()]);
    Ok(collect(past, &collector).pop().map(|path| StoredRows {
        path,
        writers: table.old.iter().map(|sink| sink.uid().to_owned()).collect(),
        prunes: resync.prunes,
        has_unrecorded_writes: resync.has_unrecorded_writes(graph, &table.old),
    }))
}

/// Returns a source with this id that reads the table of a sink, if the table can be read back.
pub(super) fn scan_of(sink: Sink<'_>, id: OperatorId) -> Option<Operator> {
    let (mut connector, _) = sink.spec.connector.kind.read_back(&sink.spec.connector)?;
    // A row that does not fit the declared types counts as missing, and is overwritten.
    connector.options.remove(ERROR_TARGET);
    connector.options.insert(ERROR_MODE.to_owned(), "ignore".to_owned());
    connector.options.insert(ERROR_PERCENT_MAX.to_owned(), "100".to_owned());
    let fields = sink.operator.schema.fields().iter().map(|field| Field::clone(field).with_nullable(true));
    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let spec = SourceSpec {
        table: sink.spec.table.clone(),
        connector,
        scan_schema: Arc::clone(&schema),
        metadata: BTreeMap::new(),
        pushed_filters: Vec::new(),
        split_filter: None,
        calls: Vec::new(),
        calc: None,
        watermark: None,
    };
    Some(Operator {
        id,
        uid: Some(format!("{}{SCAN_SUFFIX}", sink.uid())),
        name: format!("Rows of {}", sink.operator.name),
        spec: OperatorSpec::Source(spec),
        schema,
        parallelism_max: Some(Parallelism::ONE),
    })
}

/// Returns the record of the source `original`, if it is a scan that [`stored_rows`] has added.
pub(super) fn scan_record(input: &UpdateInput<'_>, original: &str) -> Option<SourceRecord> {
    let (table, connector) = find(&input.job.graph, original.strip_suffix(SCAN_SUFFIX)?)?.spec.table()?;
    let (_, split) = connector.kind.read_back(connector)?;
    Some(SourceRecord {
        uid: original.to_owned(),
        table: table.to_owned(),
        chain: ChainId(0),
        parallelism: Parallelism::ONE,
        group: None,
        splits: vec![split],
        backlog: Default::default(),
    })
}

impl UpdateDesign {
    /// Makes the copies of a resync start at the splits that a new job would have for these sources.
    pub fn start_copies_at<'s>(&mut self, sources: impl Iterator<Item = &'s SourceRecord>) {
        for fresh in sources {
            let replay = ShadowRole::Replay.uid(&fresh.uid);
            let shadows = self.combined.iter_mut().flat_map(|combined| &mut combined.sources);
            let continued = self.new.sources.iter_mut().filter(|source| source.uid == fresh.uid);
            for source in shadows.filter(|shadow| shadow.uid == replay).chain(continued) {
                source.splits.clone_from(&fresh.splits);
            }
        }
    }
}

/// Checks that a resync replaces every halted source and prunes every table that it should, and completes its recipe.
pub(super) fn finish(input: &UpdateInput<'_>, combined: Option<&JobVersion>, recipe: &mut UpdateRecipe) -> Result<()> {
    let Some(resync) = input.strategy.resync else { return Ok(()) };
    let halted = halted_sources(&input.job.graph);
    for source in input.sources.iter().filter(|source| halted.contains(&source.uid)) {
        if combined.is_none_or(|combined| record(&combined.sources, &ShadowRole::Replay.uid(&source.uid)).is_none()) {
            return Err(obstacle(format!("no state and no updating sink depends on table {}", source.table)));
        }
    }
    let is_compared_with_state = |correction: &&SinkCorrection| {
        correction.stored.is_none() && copied_origins(input, correction.sink).contains(&true)
    };
    if resync.prunes
        && let Some(correction) = recipe.corrections.iter().find(is_compared_with_state)
    {
        let name = input.graph.operator(correction.sink).map_or("", |sink| &sink.name);
        return Err(Error::new(Code::FailedPrecondition, format!("{name} cannot be pruned")).with_detail(
            "Only JDBC tables with a primary key whose unbounded inputs are all CDC tables can be pruned.",
        ));
    }
    recipe.is_resync = true;
    // The savepoint of a resync does not belong to the previous version.
    recipe.output.previous = None;
    Ok(())
}

/// Words the rejection of an update for a resync.
pub(super) fn rejection(error: Error, is_group: bool) -> Error {
    let error = match error.message.strip_prefix(OBSTACLE) {
        Some(reason) => Error { message: format!("{IMPOSSIBLE}{reason}"), ..error }
            .with_hint("Empty the job's targets, and submit it without a snapshot."),
        None => error,
    };
    if is_group { error.with_hint(group::RESYNC_HINT) } else { error }
}

/// Returns whether a resync was rejected because of the job's query or sinks, and not the state of its database.
pub fn is_inherent_rejection(error: &Error) -> bool {
    error.message.starts_with(IMPOSSIBLE)
}
