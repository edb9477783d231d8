//! Derives the schemas of state tables, both those that an operator keeps and those that a snapshot's files contain.
//!
//! The two can then be compared before any state is restored. Columns are matched by id, as in a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, Schema, TimeUnit};
use weir_types::Result;
use weir_types::function::aggregate_state_fields;
use weir_types::graph::{
    AggregateFunction, AggregateSpec, GroupAggregateSpec, JobGraph, JoinSpec, Operator, OperatorSpec, OverMode,
    OverSpec, RankSpec, TemporalFilterSpec, WindowAggregateSpec, WindowSpec,
};
use weir_types::ids::OperatorUid;
use weir_types::listing::FILES_TABLE;
use weir_types::restore::{COPIES_COLUMN, StateColumn, StateTable, WAITS_COLUMN, is_added_by_default};
use weir_types::snapshot::OperatorSnapshot;

use crate::format::columns::{self, Role, state_field};
use crate::format::file::HASH_COLUMN;
use crate::format::reader::{FileReader, prefetch_file};
use crate::snapshot::store::SnapshotStore;
use crate::tables::expiry::WRITTEN;
use crate::tables::rows::RowFields;

/// The name of the table that holds an aggregate's groups. The rows of its other tables belong to these groups.
pub const GROUPS: &str = "groups";
/// The name of a window aggregate's table for rows that were late for some of their windows, but not all.
pub const LATE: &str = "late";
/// The name of a window aggregate's table for the first values of long lists, which spilling has moved out of their groups.
pub const LIST_CHUNKS: &str = "list_chunks";
/// The name of the column that orders the [`LIST_CHUNKS`] of a group.
pub const CHUNK_COLUMN: &str = "chunk_number";
/// The name, before the index of the call, of a table with the entries of an accumulator's `MapView`s and `ListView`s.
pub const VIEWS: &str = "views";
/// The name of the table with the emitted results of the user-defined calls in an updating OVER aggregate.
pub const RESULTS: &str = "results";
/// The name of a join's table with the changes that have not been added to the match counts of a key's left rows.
pub const COUNT_SHIFTS: &str = "count_shifts";
/// The id of the column that numbers the rows of a key in order of arrival.
pub const NUMBER: &str = "number";
/// The maximum number of FILTER conditions on one DISTINCT column that share a table.
const FILTERS_PER_SET: usize = 64;

/// Returns the state tables of each operator in a snapshot, read from the file headers. `describe` formats types.
///
/// # Errors
/// `NOT_FOUND` for a missing file, `CORRUPT` with the file name and offset for a damaged header.
pub fn held_tables(
    store: &dyn SnapshotStore,
    operators: &[OperatorSnapshot],
    describe: &dyn Fn(&DataType) -> String,
) -> Result<BTreeMap<OperatorUid, Vec<StateTable>>> {
    let mut seen = BTreeSet::new();
    let mut samples = Vec::new();
    for operator in operators.iter().filter(|operator| !operator.is_in_flight()) {
        // Skip tombstone files, which have only the key columns, and a source's files, which no query affects.
        for file in operator.files.iter().filter(|file| !file.deletes && file.table != FILES_TABLE) {
            if seen.insert((&operator.uid, &file.table)) {
                prefetch_file(store, file, None);
                samples.push((&operator.uid, file));
            }
        }
    }
    let mut tables: BTreeMap<OperatorUid, Vec<StateTable>> = BTreeMap::new();
    for (uid, file) in samples {
        let columns = state_columns(FileReader::open(store, file)?.schema(), describe);
        tables.entry(uid.clone()).or_default().push(StateTable { table: file.table.clone(), columns });
    }
    Ok(tables)
}

/// Returns the state tables that each operator of a job keeps. `describe` formats types.
pub fn kept_tables(graph: &JobGraph, describe: &dyn Fn(&DataType) -> String) -> BTreeMap<OperatorUid, Vec<StateTable>> {
    let mut tables = BTreeMap::new();
    for operator in &graph.operators {
        let (Some(uid), Some(kept)) = (&operator.uid, operator_tables(graph, operator)) else { continue };
        let kept = kept.into_iter().map(|(table, schema)| {
            let copies = counts_copies(operator, &table).then(|| Arc::new(copies_field(COPIES_COLUMN)));
            let has_waiting_rows = matches!(&operator.spec, OperatorSpec::Join(join) if join.matches_at_window_end);
            let waits = has_waiting_rows.then(|| Arc::new(waits_field()));
            let schema = Schema::new(Vec::from_iter(schema.fields().iter().cloned().chain(copies).chain(waits)));
            StateTable { table, columns: state_columns(&schema, describe) }
        });
        tables.insert(uid.clone(), kept.collect());
    }
    tables
}

fn counts_copies(operator: &Operator, table: &str) -> bool {
    let OperatorSpec::GroupAggregate(group) = &operator.spec else { return false };
    let call = table.strip_prefix("list").and_then(|index| group.aggregates.get(index.parse::<usize>().ok()?));
    call.is_some_and(|call| call.function == AggregateFunction::Collect)
}

/// Returns the names and schemas of an operator's state tables, or `None` if it has no keyed state.
pub fn operator_tables(graph: &JobGraph, operator: &Operator) -> Option<Vec<(String, Schema)>> {
    let input = graph.input_schema(operator.id, 0)?;
    Some(match &operator.spec {
        OperatorSpec::WindowAggregate(spec) => window_tables(spec, input, &operator.schema),
        OperatorSpec::GroupAggregate(spec) => group_tables(spec, input, &operator.schema),
        OperatorSpec::Rank(spec) => rank_tables(spec, input),
        OperatorSpec::Over(spec) => over_tables(spec, input, &operator.schema),
        OperatorSpec::Pattern(spec) => vec![("rows".to_owned(), RowFields::new(&spec.keys, input, true).schema())],
        OperatorSpec::TemporalFilter(spec) => temporal_filter_tables(spec, input),
        OperatorSpec::Join(spec) => join_tables(spec, [input, graph.input_schema(operator.id, 1)?]),
        OperatorSpec::Source(_)
        | OperatorSpec::Calc(_)
        | OperatorSpec::LocalAggregate(_)
        | OperatorSpec::LookupJoin(_)
        | OperatorSpec::Unnest(_)
        | OperatorSpec::Conversion(_)
        | OperatorSpec::Call(_)
        | OperatorSpec::Sink(_) => return None,
    })
}

/// Returns the state tables of a window aggregate with these input and output schemas. Columns take their names from
/// the query, and have an empty name if the query gives none.
pub fn window_tables(spec: &WindowAggregateSpec, input: &Schema, output: &Schema) -> Vec<(String, Schema)> {
    let instant = DataType::Timestamp(TimeUnit::Millisecond, None);
    let border = |id, name| state_field(id, Role::Value, name, instant.clone(), false);
    let (part, borders) = match spec.window {
        WindowSpec::Session { .. } => (
            state_field("session", Role::MapKey, "session", DataType::Int64, false),
            vec![border("start", "window_start"), border("end", "window_end")],
        ),
        WindowSpec::Tumble { .. } | WindowSpec::Hop { .. } | WindowSpec::Cumulate { .. } => {
            (state_field("slice_start", Role::MapKey, "", instant.clone(), false), Vec::new())
        }
    };
    let calls = aggregate_fields(&spec.aggregates, None, input, &output.fields()[spec.keys.len()..]);
    let tables = |groups: &str, distinct: &str, first_end: Option<Field>| {
        let leading = [hash_field(), part.clone()].into_iter().chain(first_end).chain(key_fields(&spec.keys, input));
        let leading: Vec<Field> = leading.collect();
        let fields = leading.iter().chain(&borders).chain(&calls).cloned().collect::<Vec<_>>();
        let mut tables = vec![(groups.to_owned(), Schema::new(fields))];
        for (index, (argument, _)) in value_sets(&spec.aggregates, false).into_iter().enumerate() {
            let own = distinct_fields(type_of(input, argument));
            let fields = leading.iter().cloned().chain(own).collect::<Vec<_>>();
            tables.push((format!("{distinct}{index}"), Schema::new(fields)));
        }
        tables
    };
    let mut all = tables(GROUPS, "distinct", None);
    if spec.windows().any(|window| window.overlaps()) {
        all.extend(tables(LATE, "late_distinct", Some(first_end_field())));
    }
    let lists = spec.aggregates.iter().enumerate().filter(|(_, call)| call.function == AggregateFunction::ArrayAgg);
    let ids: Vec<String> = lists.map(|(index, _)| format!("agg{index}.values")).collect();
    if !ids.is_empty() {
        let leading = [hash_field(), part.clone()].into_iter().chain(key_fields(&spec.keys, input));
        let lists = calls.iter().filter(|field| ids.iter().any(|id| id == columns::id(field))).cloned();
        let fields = leading.chain([chunk_number_field()]).chain(lists);
        all.push((LIST_CHUNKS.to_owned(), Schema::new(fields.collect::<Vec<_>>())));
    }
    all
}

/// Returns the column that orders the [`LIST_CHUNKS`] of a group.
pub fn chunk_number_field() -> Field {
    state_field("chunk", Role::MapKey, CHUNK_COLUMN, DataType::Int64, false)
}

/// Returns the column that holds the end of the first window that a partly late row contributes to.
pub fn first_end_field() -> Field {
    let instant = DataType::Timestamp(TimeUnit::Millisecond, None);
    state_field("first_end", Role::MapKey, "first_window_end", instant, false)
}

/// Returns the state tables of a group aggregate with these input and output schemas. Columns are named as in
/// [`window_tables`].
pub fn group_tables(spec: &GroupAggregateSpec, input: &Schema, output: &Schema) -> Vec<(String, Schema)> {
    let GroupAggregateSpec { keys, aggregates, retracting, .. } = spec;
    let leading: Vec<Field> = std::iter::once(hash_field()).chain(key_fields(keys, input)).collect();
    let rows = retracting.then(|| state_field("rows", Role::Value, "row_count", DataType::Int64, false));
    let calls = aggregate_fields(aggregates, Some(*retracting), input, &output.fields()[keys.len()..]);
    let groups = leading.iter().cloned().chain(rows).chain(calls).collect::<Vec<_>>();
    let mut tables = vec![(GROUPS.to_owned(), Schema::new(groups))];
    for (index, (argument, filters)) in value_sets(aggregates, *retracting).into_iter().enumerate() {
        let kind = type_of(input, argument);
        let (name, own) = if *retracting {
            let value = state_field("value", Role::MapKey, "", kind, false);
            let count = |filter| state_field(&format!("count{filter}"), Role::Value, "", DataType::Int64, false);
            (format!("values{index}"), std::iter::once(value).chain((0..filters.len()).map(count)).collect::<Vec<_>>())
        } else {
            (format!("distinct{index}"), distinct_fields(kind).into())
        };
        tables.push((name, Schema::new(leading.iter().cloned().chain(own).collect::<Vec<_>>())));
    }
    for (index, call) in aggregates.iter().enumerate().filter(|(_, call)| is_list(call.function, Some(*retracting))) {
        let kind = call.argument.map_or(DataType::Null, |argument| type_of(input, argument));
        let own = [
            state_field(NUMBER, Role::MapKey, "", DataType::Int64, false),
            state_field("value", Role::Value, "", kind, true),
        ];
        let fields = leading.iter().cloned().chain(own).collect::<Vec<_>>();
        tables.push((format!("list{index}"), Schema::new(fields)));
    }
    for (index, _) in aggregates.iter().enumerate().filter(|(_, call)| call.user_function().is_some()) {
        let fields = leading.iter().cloned().chain(view_fields()).collect::<Vec<_>>();
        tables.push((format!("{VIEWS}{index}"), Schema::new(fields)));
    }
    tables
}

/// Returns the columns that follow the keys in a table of [`VIEWS`]: the number of the view within its accumulator, and
/// the key and the value of the entry as the worker has serialised them.
pub fn view_fields() -> [Field; 3] {
    [
        state_field("view", Role::MapKey, "view_number", DataType::Int64, false),
        state_field("entry_key", Role::MapKey, "entry_key", DataType::Binary, false),
        state_field("entry_value", Role::Value, "entry_value", DataType::Binary, false),
    ]
}

/// Returns the state table of a rank with this input schema.
pub fn rank_tables(spec: &RankSpec, input: &Schema) -> Vec<(String, Schema)> {
    vec![("rows".to_owned(), RowFields::new(&spec.keys, input, !spec.is_deduplicate()).schema())]
}

/// Returns the state tables of an OVER aggregate: its rows, and its running totals or its [`RESULTS`].
pub fn over_tables(spec: &OverSpec, input: &Schema, output: &Schema) -> Vec<(String, Schema)> {
    let rows = ("rows".to_owned(), RowFields::new(&spec.keys, input, true).schema());
    if !spec.is_cumulative() {
        return result_table(spec, input, output).into_iter().chain([rows]).collect();
    }
    let totals = GroupAggregateSpec {
        keys: spec.keys.clone(),
        aggregates: spec.aggregates.clone(),
        retracting: false,
        update_before: false,
        window_end: None,
        emits_early: false,
        combined: false,
    };
    let keys = spec.keys.iter().filter_map(|&key| input.fields().get(key)).cloned();
    let results = output.fields().iter().skip(input.fields().len()).cloned();
    let mut tables = group_tables(&totals, input, &Schema::new(keys.chain(results).collect::<Vec<_>>()));
    tables.push(rows);
    tables
}

/// Returns the table [`RESULTS`] of an OVER aggregate, if it has one.
fn result_table(spec: &OverSpec, input: &Schema, output: &Schema) -> Option<(String, Schema)> {
    let results = spec.aggregates.iter().zip(output.fields().iter().skip(input.fields().len())).enumerate();
    let results = results.filter(|(_, (call, _))| call.user_function().is_some()).map(|(index, (_, result))| {
        let state = DataType::Struct(aggregate_state_fields(result.data_type()));
        state_field(&format!("agg{index}.value"), Role::Value, given(result.name()), state, true)
    });
    let results: Vec<Field> = results.collect();
    if results.is_empty() || !matches!(spec.mode, OverMode::Updates { .. }) {
        return None;
    }
    let fields = [hash_field(), result_row_field()].into_iter().chain(key_fields(&spec.keys, input)).chain(results);
    Some((RESULTS.to_owned(), Schema::new(fields.collect::<Vec<_>>())))
}

/// Returns the column of [`RESULTS`] with the [`NUMBER`] of the row to which the results belong.
pub fn result_row_field() -> Field {
    state_field("row", Role::MapKey, "row_number", DataType::Int64, false)
}

/// Returns the state table of a temporal filter. It has each distinct row with a condition that will still change, its
/// number of copies, and the time from which each condition is true.
pub fn temporal_filter_tables(spec: &TemporalFilterSpec, input: &Schema) -> Vec<(String, Schema)> {
    let field = |id: &str, nullable| Arc::new(state_field(id, Role::Value, id, DataType::Int64, nullable));
    let mut fields = RowFields::new(&spec.keys, input, false).schema().fields().to_vec();
    fields.push(field("row_copies", false));
    fields.extend((0..spec.conditions.len()).map(|index| field(&format!("condition{index}_from_ms"), true)));
    vec![("rows".to_owned(), Schema::new(fields))]
}

/// Returns the state tables of a join: one per input, whose rows are identified by join key and sequence number, and its
/// [`COUNT_SHIFTS`] if it can have any.
pub fn join_tables(spec: &JoinSpec, inputs: [&Schema; 2]) -> Vec<(String, Schema)> {
    let table = |(number, name): (usize, &str)| {
        let input = &spec.inputs[number];
        let schema = inputs[number];
        let rows = RowFields::new(&input.keys, schema, true).with_meanings(&input.keys, &input.columns).schema();
        let partners = spec.kind.counts(number).then(partners_field);
        let deleted = (number == 1 && spec.versions_end()).then(deleted_field);
        let fields = rows.fields().iter().map(|field| Field::clone(field)).chain(partners).chain(deleted);
        (name.to_owned(), Schema::new(fields.collect::<Vec<_>>()))
    };
    let left = RowFields::new(&spec.inputs[0].keys, inputs[0], true);
    let shifts = spec.tests_existence().then(|| (COUNT_SHIFTS.to_owned(), count_shift_fields(&left).schema()));
    ["left", "right"].into_iter().enumerate().map(table).chain(shifts).collect()
}

/// Returns the columns of [`COUNT_SHIFTS`] for a join whose left rows have the columns `left`.
pub fn count_shift_fields(left: &RowFields) -> RowFields {
    // The ids serve as the names of the keys, because a name from the query could equal that of a value.
    let keys = left.keys.iter().map(|key| key.clone().with_name(columns::id(key)));
    let values = ["shift", "least_count", "left_rows", "ttl_slice"];
    RowFields {
        keys: keys.collect(),
        number: Some(state_field(NUMBER, Role::MapKey, "row_number", DataType::Int64, false)),
        values: values.map(|id| state_field(id, Role::Value, id, DataType::Int64, false)).into(),
    }
}

/// Returns the column that marks a version as a deletion of its key.
pub fn deleted_field() -> Field {
    state_field("deleted", Role::Value, "is_deleted", DataType::Boolean, false)
}

/// Returns the column [`COPIES_COLUMN`].
pub fn copies_field(name: &str) -> Field {
    state_field(COPIES_COLUMN, Role::Value, name, DataType::Int64, false)
}

/// Returns the column [`WAITS_COLUMN`].
pub fn waits_field() -> Field {
    state_field(WAITS_COLUMN, Role::Value, "waits_for_window_end", DataType::Boolean, false)
}

/// The id of the column that holds the watermark at which a late row arrived at a temporal join.
const PASSED: &str = "passed";

/// Returns the column for the watermark at which a late row arrived at a temporal join. It is null for rows on time.
pub fn passed_field() -> Field {
    state_field(PASSED, Role::Value, "came_after", DataType::Timestamp(TimeUnit::Millisecond, None), true)
}

/// Returns the column with the part of a floating-point total that the accumulator of a call has lost by rounding.
pub fn remainder_field(call: usize) -> Field {
    state_field(&format!("agg{call}.remainder"), Role::Value, &format!("agg{call}_remainder"), DataType::Binary, true)
}

/// Returns the call to which a column belongs, if it is a [`remainder_field`].
pub fn remainder_call(field: &Field) -> Option<usize> {
    columns::id(field).strip_prefix("agg")?.strip_suffix(".remainder")?.parse().ok()
}

/// Returns whether a column is optional, so that state is compatible with or without it.
pub fn is_optional(field: &Field) -> bool {
    let id = columns::id(field);
    [WRITTEN, PASSED, COPIES_COLUMN, WAITS_COLUMN].contains(&id) || remainder_call(field).is_some()
}

/// Returns the column that counts a row's matches in the other join input.
pub fn partners_field() -> Field {
    state_field("partners", Role::Value, "partner_count", DataType::Int64, false)
}

fn type_of(input: &Schema, column: usize) -> DataType {
    input.fields().get(column).map_or(DataType::Null, |field| plain(field.data_type()))
}

fn hash_field() -> Field {
    Field::new(HASH_COLUMN, DataType::UInt64, false)
}

fn key_fields<'a>(keys: &'a [usize], input: &'a Schema) -> impl Iterator<Item = Field> + 'a {
    keys.iter().enumerate().map(|(index, &key)| {
        let name = input.fields().get(key).map_or("", |field| given(field.name()));
        state_field(&format!("key{index}"), Role::Key, name, type_of(input, key), true)
    })
}

/// Returns the accumulator columns of all calls, named after `outputs`. `retracting` tells whether a group aggregate
/// handles retractions, and is `None` for a window aggregate.
fn aggregate_fields(
    calls: &[AggregateSpec],
    retracting: Option<bool>,
    input: &Schema,
    outputs: &[FieldRef],
) -> Vec<Field> {
    let mut fields = Vec::new();
    for (index, call) in calls.iter().enumerate() {
        let name = outputs.get(index).map_or("", |field| given(field.name()));
        let argument = match (call.function, outputs.get(index)) {
            (AggregateFunction::User(_), Some(result)) => DataType::Struct(aggregate_state_fields(result.data_type())),
            _ => call.argument.map_or(DataType::Null, |argument| type_of(input, argument)),
        };
        let columns = call_columns(call.function, argument, retracting).into_iter();
        fields.extend(columns.map(|(part, suffix, data_type)| {
            let name = if name.is_empty() { String::new() } else { format!("{name}{suffix}") };
            state_field(&format!("agg{index}.{part}"), Role::Value, &name, data_type, true)
        }));
    }
    fields
}

fn distinct_fields(value: DataType) -> [Field; 2] {
    [
        state_field("value", Role::MapKey, "", value, false),
        state_field("seen", Role::Value, "", DataType::UInt64, false),
    ]
}

/// Returns `name` if it comes from the query, and an empty string for a generated name, which contains `$`.
fn given(name: &str) -> &str {
    if name.contains('$') { "" } else { name }
}

/// Returns the accumulator columns of one call, each as its id suffix, name suffix and type.
fn call_columns(
    function: AggregateFunction,
    argument: DataType,
    retracting: Option<bool>,
) -> Vec<(&'static str, &'static str, DataType)> {
    use AggregateFunction::{
        ArrayAgg, Avg, Count, FirstValue, LastValue, Max, Min, StddevPop, StddevSamp, Sum, VarPop, VarSamp,
    };
    let float = matches!(argument, DataType::Float32 | DataType::Float64);
    let text = matches!(argument, DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View);
    let decimal = matches!(argument, DataType::Decimal128(..));
    let sum = match argument {
        DataType::Decimal128(_, scale) => DataType::Decimal128(38, scale),
        _ if float => DataType::Float64,
        _ => DataType::Int64,
    };
    match function {
        Count => vec![("count", "", DataType::Int64)],
        Avg => vec![("sum", "_sum", sum), ("count", "_count", DataType::Int64)],
        // A sum with retractions needs a count to detect when no values remain.
        Sum if retracting == Some(true) => vec![("sum", "_sum", sum), ("count", "_count", DataType::Int64)],
        Sum if decimal => vec![("value", "", sum), ("overflow", "_overflow", DataType::Boolean)],
        Sum => vec![("value", "", sum)],
        StddevPop | StddevSamp | VarPop | VarSamp if float => vec![
            ("count", "_count", DataType::Int64),
            ("mean", "_mean", DataType::Float64),
            ("distances", "_distances", DataType::Float64),
        ],
        StddevPop | StddevSamp | VarPop | VarSamp => vec![
            ("count", "_count", DataType::Int64),
            ("sum", "_sum", DataType::Decimal128(38, 0)),
            ("squares", "_squares", DataType::Decimal128(38, 0)),
        ],
        _ if is_list(function, retracting) => Vec::new(),
        AggregateFunction::Positional(_) | AggregateFunction::Collect => Vec::new(),
        ArrayAgg => vec![("values", "", DataType::Binary)],
        AggregateFunction::User(_) if retracting.is_none() => vec![("accumulators", "", DataType::Binary)],
        Min | Max | FirstValue | LastValue if float => vec![("value", "", DataType::Float64)],
        Min | Max | FirstValue | LastValue if text => vec![("value", "", DataType::Utf8)],
        Min | Max | FirstValue | LastValue | AggregateFunction::User(_) => vec![("value", "", argument)],
    }
}

/// Returns whether a call stores all its input values, one per state row.
fn is_list(function: AggregateFunction, retracting: Option<bool>) -> bool {
    match function {
        AggregateFunction::ArrayAgg | AggregateFunction::Collect => retracting.is_some(),
        // If the first or last value is retracted, the next one must be available.
        AggregateFunction::FirstValue | AggregateFunction::LastValue => retracting == Some(true),
        _ => false,
    }
}

/// Returns the argument column and the filter columns of each table of distinct values. MIN and MAX are unaffected
/// by duplicates, so they need such a table only with retractions. A user-defined call keeps its distinct values in its
/// table of [`VIEWS`].
pub fn value_sets(calls: &[AggregateSpec], retracting: bool) -> Vec<(usize, Vec<Option<usize>>)> {
    let mut sets: Vec<(usize, Vec<Option<usize>>)> = Vec::new();
    for call in calls {
        let extreme = matches!(call.function, AggregateFunction::Min | AggregateFunction::Max);
        let of_set = if extreme { retracting } else { call.distinct && call.user_function().is_none() };
        let Some(argument) = call.argument.filter(|_| of_set) else { continue };
        let has_room = |(of, filters): &&mut (usize, Vec<Option<usize>>)| {
            *of == argument && (filters.contains(&call.filter) || filters.len() < FILTERS_PER_SET)
        };
        match sets.iter_mut().find(has_room) {
            Some((_, filters)) if filters.contains(&call.filter) => {}
            Some((_, filters)) => filters.push(call.filter),
            None => sets.push((argument, vec![call.filter])),
        }
    }
    sets
}

/// Returns the columns of a table, except the key hash and optional columns.
fn state_columns(schema: &Schema, describe: &dyn Fn(&DataType) -> String) -> Vec<StateColumn> {
    let mut keys = 0;
    let is_needed = |field: &&Arc<Field>| {
        let id = columns::id(field);
        is_added_by_default(id) || (id != HASH_COLUMN && !is_optional(field))
    };
    let fields = schema.fields().iter().filter(is_needed);
    fields
        .map(|field| {
            // Snapshots without column ids name key columns `key.<name>`, and use the id as the name of other columns.
            let old_key = field.name().strip_prefix("key.").filter(|_| columns::role(field).is_none());
            let (id, name) = match old_key {
                Some(name) => (format!("key{keys}"), name),
                None => (columns::id(field).to_owned(), field.name().as_str()),
            };
            keys += usize::from(old_key.is_some());
            StateColumn { id, name: name.to_owned(), data_type: describe(field.data_type()) }
        })
        .collect()
}

/// Returns the value type of a dictionary, and any other type unchanged.
fn plain(data_type: &DataType) -> DataType {
    match data_type {
        DataType::Dictionary(_, values) => values.as_ref().clone(),
        other => other.clone(),
    }
}
