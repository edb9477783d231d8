//! Tests of every kind of entry in a restore plan.

use std::collections::BTreeMap;

use weir_types::graph::{Edge, Exchange, JobGraph, JobOptions, Operator, OperatorSpec, Output, SinkSpec, SourceSpec};
use weir_types::ids::{ChainId, ClusterId, GroupName, JobId, OperatorId, Parallelism, SnapshotId};
use weir_types::migration::{OperatorComparison, StateMigration};
use weir_types::quota::{QuotaDimension, QuotaLevel};
use weir_types::restore::{ColumnChange, SplitFate, StateColumn};
use weir_types::snapshot::{SplitPosition, StateFile};

use super::*;
use crate::metadata::ReaderGroup;

fn splits(positions: &[(&str, u64, bool)]) -> Vec<SplitPosition> {
    let split = |(split, offset, finished): &(&str, u64, bool)| SplitPosition {
        split: (*split).to_owned(),
        offset: *offset,
        end: None,
        watermark_ms: 7,
        finished: *finished,
        context: Default::default(),
    };
    positions.iter().map(split).collect()
}

fn part(uid: &str, table: Option<&str>, positions: &[(&str, u64, bool)]) -> OperatorSnapshot {
    let file = |table: &str| StateFile {
        path: format!("{uid}-{table}"),
        table: table.to_owned(),
        bytes: 100,
        rows: 10,
        ..StateFile::default()
    };
    OperatorSnapshot {
        uid: uid.to_owned(),
        files: table.map(file).into_iter().collect(),
        splits: splits(positions),
        ..OperatorSnapshot::default()
    }
}

fn table(columns: &[(&str, &str, &str)]) -> Vec<StateTable> {
    let column = |(id, name, data_type): &(&str, &str, &str)| StateColumn {
        id: (*id).to_owned(),
        name: (*name).to_owned(),
        data_type: (*data_type).to_owned(),
    };
    vec![StateTable { table: "groups".to_owned(), columns: columns.iter().map(column).collect() }]
}

const COUNTS: [(&str, &str, &str); 2] = [("key0", "k", "BIGINT"), ("agg0.count", "n", "BIGINT")];

/// Returns a snapshot of a two-partition source and a window, at parallelism 2.
fn held() -> SnapshotContents {
    SnapshotContents {
        entry: Some(SnapshotId::new("sp-1").unwrap()),
        directory: "/d/sp-1".to_owned(),
        snapshot: SnapshotId::new("sp-1").unwrap(),
        kind: SnapshotKind::Savepoint,
        cluster: ClusterId::new("c").unwrap(),
        job: JobId::new("j1").unwrap(),
        job_name: "visits".to_owned(),
        taken_at: Millis(5),
        parallelism: Parallelism::new(2).unwrap(),
        restored_from: None,
        operators: vec![
            part("src", None, &[("p-0", 40, false)]),
            part("src", None, &[("p-1", 60, false)]),
            part("win", Some("groups"), &[]),
            part("win", Some("groups"), &[]),
        ],
        tables: BTreeMap::from([("win".to_owned(), table(&COUNTS))]),
        comparison: None,
        names: BTreeMap::from([("win".to_owned(), "Window".to_owned())]),
    }
}

/// `src → win → out`, with these uids, at a parallelism.
fn graph(source: &str, window: &str, parallelism: u32) -> JobGraph {
    let schema = std::sync::Arc::new(arrow_schema::Schema::empty());
    let connector =
        weir_types::graph::ConnectorSpec { kind: weir_connector_kinds::stream_store::KIND, options: BTreeMap::new() };
    let source_spec = OperatorSpec::Source(SourceSpec {
        table: "t".to_owned(),
        connector: connector.clone(),
        scan_schema: schema.clone(),
        metadata: BTreeMap::new(),
        split_filter: None,
        calls: Vec::new(),
        pushed_filters: Vec::new(),
        calc: None,
        watermark: None,
    });
    let window_spec = OperatorSpec::WindowAggregate(weir_types::graph::WindowAggregateSpec {
        window: weir_types::graph::WindowSpec::Tumble { size_ms: 1, offset_ms: 0 },
        time_column: Some(0),
        keys: Vec::new(),
        aggregates: Vec::new(),
        window_columns: Vec::new(),
        emit_late_rows: false,
        combined: false,
        former_windows: Vec::new(),
    });
    let sink = OperatorSpec::Sink(SinkSpec {
        table: "out".to_owned(),
        connector,
        metadata: BTreeMap::new(),
        primary_key: Vec::new(),
        ignores_update_before: false,
        lineage: Default::default(),
    });
    let operator = |id: u32, uid: &str, name: &str, spec: OperatorSpec| Operator {
        id: OperatorId(id),
        uid: Some(uid.to_owned()),
        name: name.to_owned(),
        spec,
        schema: schema.clone(),
        parallelism_max: None,
    };
    let edge = |from, to, exchange| Edge {
        from: OperatorId(from),
        output: Output::Main,
        to: OperatorId(to),
        input: 0,
        exchange,
    };
    JobGraph {
        name: "visits".to_owned(),
        options: JobOptions { parallelism: Parallelism::new(parallelism).unwrap(), ..JobOptions::default() },
        operators: vec![
            operator(0, source, "Source t", source_spec),
            operator(1, window, "Window", window_spec),
            operator(2, "out", "Sink out", sink),
        ],
        edges: vec![edge(0, 1, Exchange::Hash { keys: Vec::new() }), edge(1, 2, Exchange::Chained)].into(),
        expression_version: String::new(),
    }
}

fn source(uid: &str, positions: &[(&str, u64, bool)]) -> SourceRecord {
    SourceRecord {
        uid: uid.to_owned(),
        table: "t".to_owned(),
        chain: ChainId(0),
        parallelism: Parallelism::ONE,
        group: Some(ReaderGroup { name: GroupName::new("g").unwrap(), stream: "a/b".parse().unwrap() }),
        splits: splits(positions),
        backlog: Default::default(),
    }
}

fn extents(of: &[(&str, u64, u64)]) -> BTreeMap<OperatorUid, BTreeMap<String, Extent>> {
    let extents = of.iter().map(|(split, head, end)| ((*split).to_owned(), Extent { head: *head, end: *end }));
    BTreeMap::from([("src".to_owned(), extents.collect())])
}

fn wanted(graph: &JobGraph) -> Wanted<'_> {
    Wanted {
        graph,
        tables: BTreeMap::from([("win".to_owned(), table(&COUNTS))]),
        sources: vec![source("src", &[("p-0", 0, false), ("p-1", 0, false)])],
        extents: extents(&[("p-0", 10, 100), ("p-1", 10, 100)]),
    }
}

fn codes(planned: &Planned) -> Vec<Code> {
    planned.plan.refusals.iter().map(|error| error.code).collect()
}

#[test]
fn an_unchanged_job_takes_everything() {
    let graph = graph("src", "win", 2);
    let planned = plan(&held(), wanted(&graph), Terms { slots_free: 3, ..Terms::default() });
    assert_eq!(planned.plan.check(), Ok(()));
    let starts: Vec<_> =
        planned.plan.operators.iter().map(|operator| (operator.uid.as_str(), operator.start)).collect();
    assert_eq!(
        starts,
        [("src", OperatorStart::Restored), ("win", OperatorStart::Restored), ("out", OperatorStart::Stateless)]
    );
    let window = &planned.plan.operators[1];
    assert_eq!((window.tables[0].rows, window.tables[0].bytes, window.tables[0].changes.len()), (20, 200, 0));
    assert_eq!((planned.plan.snapshot.rows, planned.plan.snapshot.bytes), (20, 200));
    assert_eq!(planned.sources[0].splits, splits(&[("p-0", 40, false), ("p-1", 60, false)]));
    let fates: Vec<_> = planned.plan.sources[0].splits.iter().map(|split| split.fate).collect();
    assert_eq!(fates, [SplitFate::Continues { behind: Some(60) }, SplitFate::Continues { behind: Some(40) }]);
    assert!(planned.plan.dropped.is_empty());
    assert_eq!(planned.plan.slots, Slots { needed: 2, free: 3 });
}

#[test]
fn changed_parallelism_is_accepted_and_shown_per_operator() {
    let graph = graph("src", "win", 5);
    let planned = plan(&held(), wanted(&graph), Terms::default());
    assert_eq!(planned.plan.check(), Ok(()));
    assert_eq!((planned.plan.parallelism.from.get(), planned.plan.parallelism.to.get()), (2, 5));
    assert_eq!((planned.plan.operators[1].subtasks_before, planned.plan.operators[1].subtasks), (2, 5));
    assert_eq!(planned.plan.slots, Slots { needed: 5, free: 0 });
}

#[test]
fn state_without_an_operator_is_refused_unless_allowed() {
    let graph = graph("src", "other", 1);
    let planned = plan(&held(), wanted(&graph), Terms::default());
    let error = planned.plan.check().unwrap_err();
    assert_eq!(error.code, Code::FailedPrecondition);
    assert_eq!(
        error.detail.as_deref(),
        Some("unmatched state: win (Window); the script's operators: src (Source t), other (Window)")
    );
    let [dropped] = planned.plan.dropped.as_slice() else { panic!("{:?}", planned.plan.dropped) };
    assert_eq!((dropped.uid.as_str(), dropped.rows, dropped.bytes, dropped.tables.len()), ("win", 20, 200, 1));
    assert_eq!(planned.plan.operators[1].start, OperatorStart::Empty);
    let allowed = plan(&held(), wanted(&graph), Terms { allow_non_restored_state: true, ..Terms::default() });
    assert_eq!(allowed.plan.check(), Ok(()));
    assert_eq!(allowed.plan.dropped, planned.plan.dropped);
}

#[test]
fn positions_without_a_source_are_dropped_state_and_prepared_output_is_not() {
    let graph = graph("elsewhere", "win", 1);
    let mut held = held();
    held.operators.push(OperatorSnapshot { prepared: Some(vec![1]), ..part("old-sink", None, &[]) });
    held.operators.push(part("empty", None, &[]));
    let mut wanted = wanted(&graph);
    wanted.sources = vec![source("elsewhere", &[("p-0", 3, false)])];
    let planned = plan(&held, wanted, Terms::default());
    let dropped: Vec<_> = planned.plan.dropped.iter().map(|state| (state.uid.as_str(), state.splits)).collect();
    assert_eq!(dropped, [("src", 2)]);
    assert_eq!(codes(&planned), [Code::FailedPrecondition]);
    assert_eq!(planned.sources[0].splits, splits(&[("p-0", 3, false)]), "a source without a position begins anew");
}

#[test]
fn retyped_column_is_always_rejected_and_renamed_column_is_accepted() {
    let graph = graph("src", "win", 1);
    let mut retyped = wanted(&graph);
    retyped.tables =
        BTreeMap::from([("win".to_owned(), table(&[("key0", "user", "STRING"), ("agg0.count", "visits", "BIGINT")]))]);
    let planned = plan(&held(), retyped.clone(), Terms { allow_non_restored_state: true, ..Terms::default() });
    let error = planned.plan.check().unwrap_err();
    assert_eq!(error.code, Code::FailedPrecondition);
    assert_eq!(error.message, "the state of win (Window) in snapshot sp-1 is incompatible");
    assert_eq!(error.detail.as_deref(), Some("column user of its table groups changed from BIGINT to STRING"));
    let renamed = ColumnChange::Renamed { from: "n".to_owned(), to: "visits".to_owned() };
    let retype =
        ColumnChange::Retyped { column: "user".to_owned(), from: "BIGINT".to_owned(), to: "STRING".to_owned() };
    assert_eq!(planned.plan.operators[1].tables[0].changes, [retype, renamed.clone()]);
    retyped.tables = BTreeMap::from([("win".to_owned(), table(&[COUNTS[0], ("agg0.count", "visits", "BIGINT")]))]);
    let planned = plan(&held(), retyped, Terms::default());
    assert_eq!(planned.plan.check(), Ok(()));
    assert_eq!(planned.plan.operators[1].tables[0].changes, [renamed]);
}

#[test]
fn columns_that_one_side_lacks_are_refused() {
    let graph = graph("src", "win", 1);
    let mut other = wanted(&graph);
    other.tables = BTreeMap::from([("win".to_owned(), table(&[COUNTS[0], ("agg0.value", "s", "BIGINT")]))]);
    let error = plan(&held(), other, Terms::default()).plan.check().unwrap_err();
    assert_eq!(
        error.detail.as_deref(),
        Some("column n of its table groups is no longer kept; column s of its table groups is not in the snapshot")
    );
}

#[test]
fn a_truncated_partition_is_refused_with_how_much_is_gone() {
    let graph = graph("src", "win", 1);
    let mut truncated = wanted(&graph);
    truncated.extents = extents(&[("p-0", 45, 100), ("p-1", 10, 100)]);
    let planned = plan(&held(), truncated, Terms::default());
    let error = planned.plan.check().unwrap_err();
    assert_eq!(error.code, Code::OffsetTruncated);
    assert_eq!(error.detail.as_deref(), Some("partition 0 begins at 45, the snapshot is at 40: 5 records are gone"));
    assert_eq!(planned.plan.sources[0].splits[0].fate, SplitFate::Truncated { head: 45, lost: 5 });
    assert_eq!(planned.plan.sources[0].splits[1].fate, SplitFate::Continues { behind: Some(40) });
}

#[test]
fn source_with_auto_offset_reset_is_accepted_despite_gaps() {
    let mut graph = graph("src", "win", 1);
    let OperatorSpec::Source(source) = &mut graph.operators[0].spec else { panic!("no source") };
    source.connector.kind = weir_connector_kinds::kafka::KIND;
    source.connector.options.insert("properties.auto.offset.reset".to_owned(), "earliest".to_owned());
    let mut moved = wanted(&graph);
    moved.extents = extents(&[("p-0", 45, 100), ("p-1", 0, 59)]);
    let planned = plan(&held(), moved, Terms::default());
    assert_eq!(planned.plan.check(), Ok(()));
    let fates: Vec<_> = planned.plan.sources[0].splits.iter().map(|split| split.fate).collect();
    assert_eq!(fates, [SplitFate::Continues { behind: Some(55) }, SplitFate::Continues { behind: Some(0) }]);
}

#[test]
fn recreated_stream_is_rejected() {
    let graph = graph("src", "win", 1);
    let mut short = wanted(&graph);
    short.extents = extents(&[("p-0", 0, 100), ("p-1", 0, 59)]);
    let error = plan(&held(), short, Terms::default()).plan.check().unwrap_err();
    assert_eq!(error.code, Code::FailedPrecondition);
    assert_eq!(error.detail.as_deref(), Some("partition 1 ends at 59, the snapshot is at 60"));
}

#[test]
fn new_partitions_begin_at_their_heads_and_finished_ones_need_not_be_there() {
    let graph = graph("src", "win", 1);
    let mut held = held();
    held.operators[1] = part("src", None, &[("p-1", 60, true)]);
    let mut grown = wanted(&graph);
    // The start positions that 'latest' would choose.
    grown.sources = vec![source("src", &[("p-0", 100, false), ("p-2", 100, false)])];
    grown.extents = extents(&[("p-0", 10, 100), ("p-2", 20, 100)]);
    let planned = plan(&held, grown, Terms::default());
    assert_eq!(planned.plan.check(), Ok(()));
    assert_eq!(planned.sources[0].splits, {
        let mut expected = splits(&[("p-0", 40, false), ("p-2", 20, false), ("p-1", 60, true)]);
        expected[1].watermark_ms = 7;
        expected
    });
    let fates: Vec<_> = planned.plan.sources[0].splits.iter().map(|split| split.fate).collect();
    assert_eq!(fates, [SplitFate::Continues { behind: Some(60) }, SplitFate::Added, SplitFate::Finished]);
}

#[test]
fn a_split_that_is_gone_before_it_was_read_is_refused() {
    let graph = graph("src", "win", 1);
    let mut shrunk = wanted(&graph);
    shrunk.sources = vec![source("src", &[("p-0", 0, false)])];
    let planned = plan(&held(), shrunk, Terms::default());
    assert_eq!(codes(&planned), [Code::FailedPrecondition]);
    assert_eq!(planned.plan.sources[0].splits[1].fate, SplitFate::Missing);
}

fn kafka_graph(options: &[(&str, &str)]) -> JobGraph {
    let mut graph = graph("src", "win", 1);
    let OperatorSpec::Source(source) = &mut graph.operators[0].spec else { panic!("no source") };
    source.connector.kind = weir_connector_kinds::kafka::KIND;
    source.connector.options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    graph
}

fn fates(planned: &Planned) -> Vec<(u64, SplitFate)> {
    planned.plan.sources[0].splits.iter().map(|split| (split.offset, split.fate)).collect()
}

#[test]
fn positions_in_a_topic_that_is_no_longer_read_are_discarded() {
    for topics in [("topic", "q"), ("topic-pattern", "p|q")] {
        let graph = kafka_graph(&[topics]);
        let edited = Wanted { sources: vec![source("src", &[("q-0", 9, false)])], ..wanted(&graph) };
        let edited = Wanted { extents: extents(&[("q-0", 2, 9)]), ..edited };
        let planned = plan(&held(), edited, Terms::default());
        assert_eq!(planned.plan.check(), Ok(()));
        assert_eq!(fates(&planned), [(2, SplitFate::Added), (40, SplitFate::Removed), (60, SplitFate::Removed)]);
        assert_eq!(planned.sources[0].splits.len(), 1);
    }
}

#[test]
fn topics_of_a_pattern_that_matched_nothing_at_the_snapshot_are_read_from_their_beginnings() {
    let graph = kafka_graph(&[("topic-pattern", "p"), ("scan.startup.mode", "latest-offset")]);
    let held = SnapshotContents { operators: vec![part("src", None, &[])], ..held() };
    let mut wanted = Wanted { sources: vec![source("src", &[("p-0", 100, false)])], ..wanted(&graph) };
    wanted.sources[0].splits[0].context.epoch = Some(3);
    let planned = plan(&held, wanted, Terms::default());
    assert_eq!(fates(&planned), [(10, SplitFate::Added)]);
    assert_eq!(planned.sources[0].splits[0].context.epoch, None, "the epoch belongs to the discarded offset");
}

#[test]
fn a_named_topic_that_has_lost_a_partition_is_rejected() {
    let graph = kafka_graph(&[("topic", "p")]);
    let shrunk = Wanted { sources: vec![source("src", &[("p-0", 0, false)])], ..wanted(&graph) };
    assert_eq!(fates(&plan(&held(), shrunk, Terms::default()))[1], (60, SplitFate::Missing));
}

#[test]
fn a_recreated_topic_is_rejected_or_read_from_its_beginning() {
    let restore = |options: &[(&str, &str)]| {
        let graph = kafka_graph(options);
        let mut held = held();
        let mut wanted = wanted(&graph);
        let held_splits = held.operators.iter_mut().flat_map(|part| &mut part.splits);
        held_splits.for_each(|split| split.context.log_id = Some("old".to_owned()));
        wanted.sources[0].splits.iter_mut().for_each(|split| split.context.log_id = Some("new".to_owned()));
        plan(&held, wanted, Terms::default())
    };
    let rejected = restore(&[("topic", "p")]);
    assert_eq!(fates(&rejected), [(40, SplitFate::Recreated), (60, SplitFate::Recreated)]);
    assert_eq!(codes(&rejected), [Code::FailedPrecondition]);
    for options in [&[("topic-pattern", "p")][..], &[("topic", "p"), ("properties.auto.offset.reset", "latest")]] {
        let accepted = restore(options);
        assert_eq!(accepted.plan.check(), Ok(()));
        assert_eq!(fates(&accepted), [(10, SplitFate::Restarted); 2]);
    }
}

#[test]
fn a_generator_keeps_the_splits_of_the_snapshot() {
    let mut graph = graph("src", "win", 3);
    let OperatorSpec::Source(source_spec) = &mut graph.operators[0].spec else { panic!() };
    source_spec.connector.kind = weir_connector_kinds::nexmark::KIND;
    let mut held = held();
    held.operators[0] = part("src", None, &[("split-0-of-2", 5, false)]);
    held.operators[1] = part("src", None, &[("split-1-of-2", 6, true)]);
    let mut wanted = wanted(&graph);
    wanted.sources = vec![source("src", &[("split-0-of-3", 0, false), ("split-1-of-3", 0, false)])];
    wanted.extents.clear();
    let planned = plan(&held, wanted, Terms::default());
    assert_eq!(planned.plan.check(), Ok(()));
    assert_eq!(planned.sources[0].splits, splits(&[("split-0-of-2", 5, false), ("split-1-of-2", 6, true)]));
}

#[test]
fn a_source_ends_where_the_new_job_says_and_not_where_the_old_one_did() {
    let graph = graph("src", "win", 1);
    // Returns a split's restored offset and finished flag, given its old and new end.
    let resumed = |offset: u64, before: Option<u64>, now: Option<u64>| {
        let mut held = held();
        let position = &mut held.operators[0].splits[0];
        (position.offset, position.end, position.finished) = (offset, before, before == Some(offset));
        let mut wanted = wanted(&graph);
        wanted.sources[0].splits[0].end = now;
        let planned = plan(&held, wanted, Terms::default());
        assert_eq!(planned.plan.check(), Ok(()));
        let split = planned.sources[0].splits[0].clone();
        let goes_on = planned.plan.sources[0].splits[0].fate;
        assert_eq!(goes_on == SplitFate::Finished, split.finished);
        (split.offset, split.end, split.finished)
    };
    assert_eq!(resumed(40, None, Some(100)), (40, Some(100), false), "a bound is new");
    assert_eq!(resumed(40, Some(70), None), (40, None, false), "there is none any more");
    assert_eq!(resumed(70, Some(70), None), (70, None, false), "though it had been reached");
    assert_eq!(resumed(70, Some(70), Some(100)), (70, Some(100), false), "more has come since");
    assert_eq!(resumed(70, Some(70), Some(70)), (70, Some(70), true), "nothing has come since");
}

#[test]
fn a_generator_ends_where_the_new_job_says() {
    let mut graph = graph("src", "win", 1);
    let OperatorSpec::Source(source_spec) = &mut graph.operators[0].spec else { panic!() };
    source_spec.connector.kind = weir_connector_kinds::nexmark::KIND;
    source_spec.connector.options = BTreeMap::from([("events.num".to_owned(), "2500".to_owned())]);
    let mut held = held();
    held.operators[0] = part("src", None, &[("split-0-of-2", 1_000, true)]);
    held.operators[1] = part("src", None, &[("split-1-of-2", 6, false)]);
    held.operators[0].splits[0].end = Some(1_000);
    let mut wanted = wanted(&graph);
    wanted.sources = vec![source("src", &[("split-0-of-1", 0, false)])];
    wanted.extents.clear();
    let planned = plan(&held, wanted, Terms::default());
    let splits: Vec<_> = planned.sources[0].splits.iter().map(|s| (s.offset, s.end, s.finished)).collect();
    assert_eq!(splits, [(1_000, Some(1_500), false), (6, Some(1_000), false)]);
}

#[test]
fn all_reasons_are_listed_the_catalogues_first() {
    let graph = graph("src", "other", 1);
    let mut truncated = wanted(&graph);
    truncated.extents = extents(&[("p-0", 45, 100), ("p-1", 10, 100)]);
    let held_by_others = Error::new(Code::FailedPrecondition, "it is pinned");
    let need = |at_once, limit| QuotaNeed {
        level: QuotaLevel::Owner("ann".to_owned()),
        dimension: QuotaDimension::Bytes,
        limit: Some(limit),
        used: 900,
        at_once,
        first_checkpoint: 200,
    };
    let terms = Terms {
        claim: ClaimMode::Claim,
        refused: vec![held_by_others],
        quota: vec![need(200, 1_000), need(100, 1_000), need(0, 1)],
        ..Terms::default()
    };
    let planned = plan(&held(), truncated, terms);
    assert_eq!(
        codes(&planned),
        [Code::FailedPrecondition, Code::FailedPrecondition, Code::OffsetTruncated, Code::QuotaExceeded]
    );
    let error = planned.plan.check().unwrap_err();
    assert_eq!(error.message, "it is pinned");
    assert!(error.detail.unwrap().ends_with("also: owner:ann has reached its limit of bytes"));
}

#[test]
fn plans_are_read_back_from_json_as_they_were() {
    let graph = graph("src", "win", 2);
    let plan = plan(&held(), wanted(&graph), Terms::default()).plan;
    let text = serde_json::to_string(&plan).unwrap();
    assert_eq!(serde_json::from_str::<RestorePlan>(&text).unwrap(), plan);
}

fn rebuilt(uid: &str, replaced_columns: Vec<String>) -> Option<PlanComparison> {
    let operator = OperatorComparison {
        uid: uid.to_owned(),
        name: "Window".to_owned(),
        from: None,
        state: StateVerdict::Rebuilt { reason: "the condition k > 5 was added".to_owned() },
        changed_results: None,
        has_same_keys: false,
        migration: None,
        replaced_columns,
        intact_input: None,
    };
    Some(PlanComparison { operators: vec![operator] })
}

#[test]
fn a_replaced_column_is_not_a_rename() {
    let tables = |name| BTreeMap::from([("win".to_owned(), table(&[("value0", name, "STRING")]))]);
    let renamed = ColumnChange::Renamed { from: "a".to_owned(), to: "b".to_owned() };
    let replaced = ColumnChange::Replaced { from: "a".to_owned(), to: "b".to_owned() };
    for (columns, change, refusals) in [(Vec::new(), renamed, 0), (vec!["value0".to_owned()], replaced, 1)] {
        let held = SnapshotContents { tables: tables("a"), comparison: rebuilt("win", columns), ..held() };
        let graph = graph("src", "win", 2);
        let plan = plan(&held, Wanted { tables: tables("b"), ..wanted(&graph) }, Terms::default()).plan;
        assert_eq!(plan.operators[1].tables[0].changes, [change]);
        assert_eq!(plan.refusals.len(), refusals);
    }
}

#[test]
fn state_that_another_uid_takes_over_is_not_dropped() {
    let mut graph = graph("src", "new", 2);
    let migration = StateMigration { from: Some("win".to_owned()), tables: vec![Default::default()] };
    graph.options.state_migrations.insert("new".to_owned(), migration);
    let plan = plan(&held(), wanted(&graph), Terms::default()).plan;
    assert_eq!((plan.operators[1].start, plan.dropped.len(), plan.refusals.len()), (OperatorStart::Restored, 0, 0));
}

#[test]
fn changed_filters_and_new_operators_after_resumed_sources_give_warnings() {
    let warnings = |source, window| {
        let held = SnapshotContents { comparison: rebuilt(window, Vec::new()), ..held() };
        plan(&held, wanted(&graph(source, window, 2)), Terms::default()).plan.warnings
    };
    assert_eq!(
        warnings("src", "win"),
        ["Window keeps the state of the old query, although the condition k > 5 was added; \
          to rebuild it, restore the old script and run `weir update`"]
    );
    assert_eq!(
        warnings("src", "new"),
        ["Window starts with empty state, so its results omit the rows that were read before the snapshot; \
          to rebuild it, restore the old script and run `weir update`"]
    );
    assert_eq!(warnings("other", "new"), [""; 0]);
}
