//! Tests that job graphs round-trip without loss, and that inconsistent graphs are rejected.

use std::collections::BTreeMap;

use arrow_schema::{DataType, Field, Fields, TimeUnit};
use prost::Message;
use weir_connector_kinds::{nexmark, print};
use weir_types::connector::ConnectorKind;
use weir_types::graph::{
    AggregateFunction, AggregateSpec, AssignedWindows, CheckpointRetention, ConnectorSpec, ExpiryRules, FormerWindow,
    GroupAggregateSpec, InputRules, JobOptions, JoinInput, JoinKind, JoinSpec, KeyBound, LocalAggregateSpec,
    LookupJoinSpec, PushedFilter, SinkSpec, Slices, SourceSpec, TimeBounds, UnnestSpec, WatermarkSpec,
    WindowAggregateSpec, WindowColumn, WindowSpec,
};
use weir_types::restart::RestartStrategy;

use super::*;

fn expr(text: &str) -> ScalarExpr {
    ScalarExpr { bytes: text.as_bytes().to_vec(), text: text.to_owned() }
}

fn operator(id: u32, uid: Option<&str>, spec: OperatorSpec, fields: Vec<Field>) -> Operator {
    Operator {
        id: OperatorId(id),
        uid: uid.map(str::to_owned),
        name: format!("operator {id}"),
        spec,
        schema: Arc::new(Schema::new(fields)),
        parallelism_max: (id == 2).then_some(Parallelism::ONE),
    }
}

fn scan() -> Vec<Field> {
    let row = Fields::from(vec![Field::new("price", DataType::Decimal128(23, 3), true)]);
    vec![
        Field::new("event_type", DataType::Int32, true),
        Field::new("bid", DataType::Struct(row), true),
        Field::new("ts", DataType::Timestamp(TimeUnit::Millisecond, Some("UTC".into())), false),
    ]
}

fn connector(kind: ConnectorKind) -> ConnectorSpec {
    ConnectorSpec { kind, options: BTreeMap::from([("seed".to_owned(), "7".to_owned())]) }
}

fn source() -> OperatorSpec {
    OperatorSpec::Source(SourceSpec {
        table: "nexmark".to_owned(),
        connector: connector(nexmark::KIND),
        scan_schema: Arc::new(Schema::new(scan())),
        metadata: BTreeMap::from([(2, "timestamp".to_owned())]),
        split_filter: None,
        calls: Vec::new(),
        pushed_filters: vec![PushedFilter { column: "event_type".to_owned(), values: vec![-1, 2] }],
        calc: Some(CalcSpec {
            predicate: Some(expr("event_type = 2")),
            projection: vec![expr("event_type"), expr("bid"), expr("ts")],
        }),
        watermark: Some(WatermarkSpec {
            column: 2,
            expr: expr("ts - 4 s"),
            constant_delay_ms: Some(4000),
            limits: weir_types::event_time::WatermarkLimits {
                max_ahead_ms: Some(1),
                max_lag_ms: Some(9),
                alignment_group: Some("g".to_owned()),
                max_drift_ms: Some(2),
                update_interval_ms: Some(3),
                idle_timeout_ms: Some(0),
            },
        }),
    })
}

fn window(window: WindowSpec, function: AggregateFunction) -> OperatorSpec {
    OperatorSpec::WindowAggregate(WindowAggregateSpec {
        window,
        time_column: Some(2),
        keys: vec![0],
        aggregates: vec![AggregateSpec { function, argument: Some(0), distinct: true, filter: None }],
        window_columns: vec![WindowColumn::Start, WindowColumn::End, WindowColumn::Time],
        emit_late_rows: true,
        combined: false,
        former_windows: Vec::new(),
    })
}

fn sink() -> OperatorSpec {
    OperatorSpec::Sink(SinkSpec {
        table: "out".to_owned(),
        connector: connector(print::KIND),
        metadata: BTreeMap::from([(1, "key".to_owned())]),
        primary_key: vec![0, 1],
        ignores_update_before: true,
        lineage: weir_types::materialized::TableLineage {
            id: Some("7".to_owned()),
            inputs: vec!["t".to_owned()],
            functions: vec!["f".to_owned()],
            digest: Some(3),
        },
    })
}

fn graph() -> JobGraph {
    let out = || {
        let mut fields = vec![Field::new("event_type", DataType::Int32, true), Field::new("n", DataType::Int64, false)];
        fields.extend(["s", "e", "t"].map(|n| Field::new(n, DataType::Timestamp(TimeUnit::Millisecond, None), false)));
        fields
    };
    let tumble = WindowSpec::Tumble { size_ms: 10_000, offset_ms: -5 };
    let hop = WindowSpec::Hop { size_ms: 10_000, slide_ms: 3_000, offset_ms: 1 };
    let calc = CalcSpec { predicate: None, projection: vec![expr("event_type"), expr("bid"), expr("ts")] };
    let edge =
        |from, output, to, exchange| Edge { from: OperatorId(from), output, to: OperatorId(to), input: 0, exchange };
    JobGraph {
        name: "job".to_owned(),
        options: JobOptions {
            checkpoint_interval_ms: None,
            parallelism_min: Some(Parallelism::ONE),
            checkpoint_failures_tolerated: Some(0),
            checkpoints_incremental: false,
            checkpoint_retention: CheckpointRetention::IfFailedOrCancelled,
            restart: RestartStrategy::FailureRate { failures_max: 3, interval_ms: 2, delay_ms: 1 },
            state_ttl_ms: 5,
            table_group: Some("sales".to_owned()),
            holds_input: true,
            overrides: BTreeMap::from([("table.exec.state.ttl".to_owned(), "5 ms".to_owned())]),
            functions: BTreeMap::new(),
            state_migrations: BTreeMap::from([(
                "y".to_owned(),
                weir_types::migration::StateMigration {
                    from: Some("x".to_owned()),
                    tables: vec![weir_types::migration::TableMigration {
                        from: "left".to_owned(),
                        to: "right".to_owned(),
                        columns: BTreeMap::from([("a".to_owned(), "b".to_owned())]),
                        filters: vec![expr("k > 1")],
                        seen_bits: vec![1, 0],
                        computed: BTreeMap::from([("b".to_owned(), expr("k + 1"))]),
                    }],
                },
            )]),
            state_ttls: BTreeMap::from([("y".to_owned(), 7)]),
            expiry_rules: BTreeMap::from([(
                "y".to_owned(),
                ExpiryRules {
                    inputs: [
                        InputRules { row_key: Some(vec![2]), forwards_deletes: true, consumer_keys: vec![0, 3] },
                        InputRules::default(),
                    ],
                    expires_versions: true,
                    had_ttl: true,
                    key_bound: Some(KeyBound { key: 1, of_time: ScalarExpr { bytes: vec![1], text: "t".to_owned() } }),
                },
            )]),
            other: BTreeMap::from([("a".to_owned(), "b".to_owned())]),
            ..JobOptions::default()
        },
        operators: vec![
            operator(0, Some("00112233445566aa"), source(), scan()),
            operator(1, None, OperatorSpec::Calc(calc), scan()),
            operator(2, Some("x"), window(tumble, AggregateFunction::Count), out()),
            operator(3, Some("y"), window(hop, AggregateFunction::Avg), out()),
            operator(4, Some("z"), sink(), out()),
            operator(5, Some("late"), sink(), scan()),
        ],
        edges: vec![
            edge(0, Output::Main, 1, Exchange::Chained),
            edge(1, Output::Main, 2, Exchange::Hash { keys: vec![0] }),
            edge(1, Output::Main, 3, Exchange::Hash { keys: vec![0] }),
            edge(2, Output::Main, 4, Exchange::Rebalance),
            edge(3, Output::Main, 4, Exchange::Forward),
            edge(3, Output::Late, 5, Exchange::Forward),
        ]
        .into(),
        expression_version: "datafusion-proto 55".to_owned(),
    }
}

#[test]
fn a_graph_survives_the_wire_whole() {
    let graph = graph();
    let bytes = pb::JobGraph::from(&graph).encode_to_vec();
    assert_eq!(JobGraph::try_from(pb::JobGraph::decode(bytes.as_slice()).unwrap()).unwrap(), graph);
}

#[test]
fn every_kind_of_window_survives_the_wire() {
    let cumulate = WindowSpec::Cumulate { size_ms: 30, step_ms: 10, offset_ms: -1 };
    for spec in [cumulate, WindowSpec::Session { gap_ms: 7 }] {
        for time_column in [None, Some(0), Some(2)] {
            let OperatorSpec::WindowAggregate(window) = window(spec, AggregateFunction::Max) else { unreachable!() };
            let former_windows =
                time_column.map(|_| FormerWindow { window: cumulate, until_ms: -5 }).into_iter().collect();
            let window = WindowAggregateSpec { time_column, combined: time_column.is_some(), former_windows, ..window };
            assert_eq!(WindowAggregateSpec::try_from(pb::WindowAggregate::from(&window)).unwrap(), window);
        }
    }
}

#[test]
fn every_aggregate_function_survives_the_wire() {
    use weir_types::graph::Positional::{CumeDist, NthValue, Ntile, PercentRank};
    let seven = 7.try_into().unwrap();
    let positional = [PercentRank, CumeDist, Ntile(seven), NthValue(seven)].map(AggregateFunction::Positional);
    for function in AggregateFunction::ALL.into_iter().chain([AggregateFunction::Collect]).chain(positional) {
        let spec = AggregateSpec { function, argument: None, distinct: false, filter: Some(3) };
        assert_eq!(AggregateSpec::try_from(pb::Aggregate::from(&spec)).unwrap(), spec);
    }
}

#[test]
fn an_updating_aggregate_survives_the_wire() {
    let call = AggregateSpec { function: AggregateFunction::Max, argument: Some(1), distinct: false, filter: Some(2) };
    for (retracting, update_before) in [(false, true), (true, false)] {
        let keys = vec![2, 0];
        let aggregates = vec![call.clone()];
        let window_end = retracting.then_some(1);
        let combined = update_before;
        let spec = GroupAggregateSpec {
            keys,
            aggregates,
            retracting,
            update_before,
            window_end,
            emits_early: retracting,
            combined,
        };
        assert_eq!(GroupAggregateSpec::try_from(pb::GroupAggregate::from(&spec)).unwrap(), spec);
    }
    for slices in [None, Some(Slices { time_column: 3, size_ms: 2000, offset_ms: -1 })] {
        let spec = LocalAggregateSpec { keys: vec![2, 0], slices, aggregates: vec![call.clone()] };
        assert_eq!(LocalAggregateSpec::try_from(pb::LocalAggregate::from(&spec)).unwrap(), spec);
    }
}

#[test]
fn ranks_and_aggregates_over_rows_survive_the_wire() {
    use weir_types::graph::{Frame, OverMode, OverSpec, RankFunction, RankSpec, RowChanges, SortColumn};
    let order = vec![SortColumn { column: 3, descending: true, nulls_first: false }];
    let changes = [
        RowChanges::Inserts,
        RowChanges::Retracts,
        RowChanges::Upserts(vec![1, 0]),
        RowChanges::RetractsVolatile(vec![1]),
    ];
    let functions = [RankFunction::RowNumber, RankFunction::Rank, RankFunction::DenseRank];
    for (input, function) in changes.iter().zip(functions) {
        let spec = RankSpec {
            function,
            keys: vec![1, 2],
            order: order.clone(),
            newest_first: function == RankFunction::RowNumber,
            from: 2,
            to: (function != RankFunction::Rank).then_some(7),
            rank_column: true,
            window_end: Some(2),
            input: input.clone(),
            update_before: true,
            at_end: false,
        };
        assert_eq!(RankSpec::try_from(pb::Rank::from(&spec)).unwrap(), spec);
    }
    let updates = changes.into_iter().map(|input| OverMode::Updates { input, update_before: false });
    let modes = [OverMode::EventTime, OverMode::ProcessingTime].into_iter().chain(updates);
    for (preceding, mode) in [None, Some(0), Some(9)].into_iter().cycle().zip(modes) {
        let frame = if preceding == Some(9) { Frame::Range { preceding } } else { Frame::Rows { preceding } };
        let call = AggregateSpec { function: AggregateFunction::Max, argument: Some(1), distinct: false, filter: None };
        let spec = OverSpec { keys: vec![0], order: order.clone(), frame, aggregates: vec![call], mode };
        assert_eq!(OverSpec::try_from(pb::Over::from(&spec)).unwrap(), spec);
        let frame = Frame::Between { rows: preceding.is_some(), start: Some(-3), end: preceding.map(u64::cast_signed) };
        let spec = OverSpec { frame, ..spec };
        assert_eq!(OverSpec::try_from(pb::Over::from(&spec)).unwrap(), spec);
    }
}

#[test]
fn patterns_survive_the_wire() {
    use weir_types::graph::{
        PatternCondition, PatternSpec, PatternValue, PatternVariable, SkipTo, SortColumn, ValueOf,
    };
    let call = AggregateSpec { function: AggregateFunction::Max, argument: Some(1), distinct: false, filter: None };
    let values = vec![
        PatternValue { variable: None, of: ValueOf::First { offset: 0, column: 2 } },
        PatternValue { variable: Some(1), of: ValueOf::Last { offset: 3, column: 0 } },
        PatternValue { variable: Some(0), of: ValueOf::All(call) },
    ];
    let schema = Arc::new(Schema::new(vec![Field::new("b", DataType::Utf8, true)]));
    let condition = PatternCondition { expr: expr("b > 1"), schema, values: values.clone() };
    for skip in [SkipTo::PastLastRow, SkipTo::NextRow, SkipTo::First(1), SkipTo::Last(0)] {
        let by_time = skip == SkipTo::NextRow;
        let variable = |name: &str| PatternVariable {
            name: name.to_owned(),
            rows_min: 1,
            rows_max: by_time.then_some(2),
            greedy: by_time,
            column: by_time.then_some(3),
            condition: by_time.then(|| condition.clone()),
        };
        let spec = PatternSpec {
            keys: vec![1, 0],
            order: vec![SortColumn { column: 3, descending: false, nulls_first: true }],
            time: by_time.then_some(3),
            variables: vec![variable("A"), variable("B")],
            skip,
            within_ms: by_time.then_some(-7),
            values: values.clone(),
        };
        assert_eq!(PatternSpec::try_from(pb::Pattern::from(&spec)).unwrap(), spec);
    }
}

#[test]
fn joins_survive_the_wire() {
    let input = |keys: &[usize], retracting| JoinInput {
        volatile: keys.to_vec(),
        keys: keys.to_vec(),
        retracting,
        columns: vec!["a".to_owned(), "b".to_owned()],
    };
    let interval = TimeBounds::Interval { times: [1, 0], lower_ms: -5, upper_ms: 7 };
    let window = TimeBounds::Window { ends: [0, 1] };
    let version = TimeBounds::Version { times: [1, 1] };
    let until = TimeBounds::Until { times: [0, 1], waits_ms: [Some(-3), None] };
    let bounds = [None, Some(interval), Some(window), Some(version), Some(until)];
    for (kind, bounds) in JoinKind::ALL.into_iter().zip(bounds.into_iter().cycle()) {
        let spec = JoinSpec {
            kind,
            inputs: [input(&[0], true), input(&[1], false)],
            nulls_equal: vec![true],
            condition: bounds.is_none().then(|| expr("left.a < right.b")),
            output: vec![3, 0],
            bounds,
            matches_at_window_end: bounds == Some(window),
        };
        assert_eq!(JoinSpec::try_from(pb::Join::from(&spec)).unwrap(), spec);
    }
}

#[test]
fn operators_that_find_rows_for_each_row_survive_the_wire() {
    let OperatorSpec::Source(table) = source() else { panic!() };
    let lookup = LookupJoinSpec {
        table,
        scanned: Arc::new(Schema::new(scan())),
        calc: CalcSpec { predicate: Some(expr("a > 1")), projection: vec![expr("b")] },
        schema: Arc::new(Schema::new(vec![Field::new("b", DataType::Utf8, true)])),
        keys: vec![(3, 0), (1, 0)],
        primary_key: vec![0],
        outer: true,
        input_columns: vec![2, 1],
        table_columns: vec![0],
    };
    assert_eq!(LookupJoinSpec::try_from(pb::LookupJoin::from(&lookup)).unwrap(), lookup);
    let assigned = AssignedWindows {
        window: WindowSpec::Hop { size_ms: 6, slide_ms: 2, offset_ms: -1 },
        former_windows: vec![FormerWindow { window: WindowSpec::Tumble { size_ms: 4, offset_ms: 1 }, until_ms: 5 }],
    };
    for (condition, windows) in [(None, None), (Some(expr("x > 1")), None), (None, Some(assigned))] {
        let input_columns = vec![2, 0];
        let element_columns = vec![1];
        let unnest = UnnestSpec { column: 3, outer: true, input_columns, element_columns, condition, windows };
        assert_eq!(UnnestSpec::try_from(pb::Unnest::from(&unnest)).unwrap(), unnest);
    }
}

fn refusal(change: impl FnOnce(&mut pb::JobGraph)) -> String {
    let mut wire = pb::JobGraph::from(&graph());
    change(&mut wire);
    JobGraph::try_from(wire).unwrap_err().to_string()
}

#[test]
fn a_damaged_graph_is_refused_with_the_reason() {
    assert_eq!(refusal(|wire| wire.version = 2), "UNSUPPORTED: unsupported job graph encoding version 2");
    assert_eq!(refusal(|wire| wire.options = None), "INVALID_ARGUMENT: job graph without options");
    assert_eq!(refusal(|wire| wire.edges[0].output = 9), "INVALID_ARGUMENT: job graph with an unknown output");
    assert_eq!(refusal(|wire| wire.edges[0].exchange = None), "INVALID_ARGUMENT: job graph without exchange");
    assert_eq!(refusal(|wire| wire.edges[0].from = 77), "INVALID_ARGUMENT: edge 77 → 1 is not in topological order");
    assert_eq!(refusal(|wire| wire.edges[3].input = 1), "INVALID_ARGUMENT: operator 4 has 2 inputs, not 1");
    assert!(refusal(|wire| wire.operators[0].schema_json = "{".into()).contains("malformed schema"));
    assert!(refusal(|wire| wire.options.as_mut().unwrap().parallelism = 0).contains("at least 1"));
}

#[test]
fn a_column_that_does_not_exist_is_refused() {
    let window = |wire: &mut pb::JobGraph, change: fn(&mut pb::WindowAggregate)| {
        let Some(pb::operator::Spec::WindowAggregate(window)) = &mut wire.operators[2].spec else { panic!() };
        change(window);
    };
    let message = "INVALID_ARGUMENT: operator 2 refers to column 9 of 3";
    assert_eq!(refusal(|wire| window(wire, |spec| spec.time_column = 9)), message);
    assert_eq!(refusal(|wire| window(wire, |spec| spec.keys = vec![9])), message);
    assert_eq!(refusal(|wire| window(wire, |spec| spec.aggregates[0].argument = Some(9))), message);
    assert_eq!(refusal(|wire| window(wire, |spec| spec.aggregates[0].filter = Some(9))), message);
    let keys = pb::edge::Exchange::Hash(pb::HashKeys { keys: vec![9] });
    assert_eq!(
        refusal(|wire| wire.edges[1].exchange = Some(keys)),
        "INVALID_ARGUMENT: edge 1 → 2 refers to column 9 of 3"
    );
}

#[test]
fn the_graph_of_a_released_main_is_read_and_written_in_todays_form() {
    let released = &include_bytes!("../../../testdata/graph-f18f378.bin")[..];
    let json = &br#"{"fields":["#[..];
    let holds_json = |bytes: &[u8]| bytes.windows(json.len()).any(|part| part == json);
    assert!(holds_json(released));
    let graph = JobGraph::try_from(pb::JobGraph::decode(released).unwrap()).unwrap();
    let OperatorSpec::Source(source) = &graph.operators[0].spec else { panic!("{:?}", graph.operators[0]) };
    assert_eq!(source.scan_schema.field(0), &Field::new("event_type", DataType::Int32, true));
    let written = pb::JobGraph::from(&graph).encode_to_vec();
    assert!(!holds_json(&written));
    assert_eq!(JobGraph::try_from(pb::JobGraph::decode(&written[..]).unwrap()).unwrap(), graph);
}
