//! Describes a stateful operator in terms of its input columns, so that it can be compared with another one.
//!
//! Specifications are destructured completely here, so that a new field cannot be overlooked.

use std::rc::Rc;

use arrow_schema::{DataType, Field};
use weir_functions::reads_watermark;
use weir_types::Result;
use weir_types::graph::{
    AggregateFunction, AggregateSpec, GroupAggregateSpec, JobGraph, JoinKind, JoinSpec, Operator, OperatorSpec,
    OverMode, OverSpec, PatternSpec, PatternValue, PatternVariable, RankSpec, RowChanges, SortColumn,
    TemporalFilterSpec, TimeBounds, ValueOf, WindowAggregateSpec, WindowColumn,
};

use crate::conditions::Condition;
use crate::rows::{Branch, PastRows, united};
use crate::stateless::{selected, term_of};
use crate::terms::{TermId, Terms, Value, VolatileCalls, decode, internal};

/// A stateful operator with its inputs.
pub(crate) struct Definition<'a> {
    pub(crate) graph: &'a JobGraph,
    pub(crate) operator: &'a Operator,
    /// The term of the operator whose state this one uses.
    pub(crate) node: TermId,
    /// Whether the inputs of a join are in the opposite order to those of `node`.
    pub(crate) is_swapped: bool,
    pub(crate) inputs: Vec<OperatorInput>,
    /// The properties that two operators must share to use the same state.
    pub(crate) clauses: Vec<Clause>,
    pub(crate) calls: Vec<AggregateCall>,
    /// Whether the aggregate calls support retractions.
    pub(crate) is_retracting: bool,
    pub(crate) uses_event_time: bool,
    outputs: Vec<Value>,
    /// The conditions that the operator applies to its results, but not to its state.
    output_conditions: Vec<Rc<Condition>>,
}

/// One input of a stateful operator.
pub(crate) struct OperatorInput {
    pub(crate) branches: Vec<Branch>,
    /// The columns of the union of the branches.
    pub(crate) columns: Vec<Value>,
    pub(crate) keys: Vec<usize>,
    pub(crate) ttl_ms: Option<u64>,
    pub(crate) filtering: StateFiltering,
}

/// The conditions on an input that can be applied to the state afterwards.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StateFiltering {
    /// None, because the rows have affected the state of the other input.
    Impossible,
    /// Conditions on keys, which remove the same keys from the results.
    Keys,
    /// Any condition. It removes the results that fail it.
    Rows,
    /// Any condition. Unless it is on keys, it changes the ranks of the remaining rows.
    RankedRows,
}

/// A property of an operator.
pub(crate) struct Clause {
    pub(crate) id: TermId,
    /// The subject of a sentence that reports a change.
    pub(crate) name: &'static str,
    /// The columns that the clause lists.
    pub(crate) sql: String,
    /// Whether the clause only decides which of the stored rows match, so that the state is valid for any other value.
    pub(crate) can_change_from_now: bool,
}

/// An aggregate call over the columns of the first input.
pub(crate) struct AggregateCall {
    pub(crate) spec: AggregateSpec,
    /// The term of the call's accumulator.
    pub(crate) id: TermId,
    pub(crate) sql: String,
}

impl AggregateCall {
    /// Returns whether this call's state suffices for a call with the same term. `COLLECT` has lost the order of its values.
    pub(crate) fn has_state_for(&self, other: &Self) -> bool {
        self.spec.function != AggregateFunction::Collect || other.spec.function == AggregateFunction::Collect
    }
}

impl<'a> Definition<'a> {
    /// Describes an operator. The inputs of a two-phase aggregation are those of its first phase.
    pub(crate) fn new(
        terms: &mut Terms,
        graph: &'a JobGraph,
        operator: &'a Operator,
        node: TermId,
        inputs: Vec<Vec<Branch>>,
        is_swapped: bool,
    ) -> Result<Self> {
        let input = |(number, branches): (usize, Vec<Branch>)| {
            let input = terms.named(format!("input {}", number ^ usize::from(is_swapped)), [node]);
            let columns = united(terms, input, &branches);
            OperatorInput { branches, columns, keys: Vec::new(), ttl_ms: None, filtering: StateFiltering::Keys }
        };
        let inputs = inputs.into_iter().enumerate().map(input).collect();
        let mut definition = Self {
            graph,
            operator,
            node,
            is_swapped,
            inputs,
            clauses: Vec::new(),
            calls: Vec::new(),
            is_retracting: false,
            uses_event_time: false,
            outputs: Vec::new(),
            output_conditions: Vec::new(),
        };
        match &in_one_phase(graph, operator).ok_or_else(|| internal("the phases of an aggregation do not match"))? {
            OperatorSpec::GroupAggregate(spec) => definition.group(terms, spec),
            OperatorSpec::WindowAggregate(spec) => definition.window(terms, spec),
            OperatorSpec::Rank(spec) => definition.rank(terms, spec),
            OperatorSpec::Over(spec) => definition.over(terms, spec),
            OperatorSpec::Pattern(spec) => definition.pattern(terms, spec)?,
            OperatorSpec::TemporalFilter(spec) => definition.temporal_filter(terms, spec)?,
            OperatorSpec::Join(spec) => definition.join(terms, spec)?,
            _ => return Err(internal("the operator has no state")),
        }
        Ok(definition)
    }

    /// Returns the number of the old operator's input that corresponds to an input of this one.
    pub(crate) fn old_input(&self, number: usize) -> usize {
        number ^ usize::from(self.is_swapped)
    }

    /// Returns whether no row of an input is ever retracted.
    pub(crate) fn is_append_only(&self, input: usize) -> bool {
        let changelogs = self.graph.changelog_of_each();
        let mut edges = self.graph.inputs(self.operator.id).filter(|edge| edge.input == input);
        // The groups of windows, and distinct values with a TTL, have the state for retractions whatever their input is.
        (!self.is_retracting || self.uses_event_time || self.inputs[input].ttl_ms.is_some())
            && edges.all(|edge| changelogs.get(&edge.from).is_some_and(|changes| changes.is_inserts()))
    }

    /// Prevents added filters from removing the stored rows of append-only inputs.
    pub(crate) fn keep_appended_rows(&mut self) {
        for number in 0..self.inputs.len() {
            if self.is_append_only(number) {
                self.inputs[number].filtering = StateFiltering::Impossible;
            }
        }
    }

    /// Returns whether the operator can start empty, because none of the rows that it has missed is ever retracted. The
    /// updates of a new table alone are better rebuilt, since that delays their output until they are complete.
    pub(crate) fn can_start_empty(&self) -> bool {
        self.inputs.iter().enumerate().all(|(number, input)| {
            let has = |past: PastRows| input.branches.iter().any(|branch| branch.past == past);
            self.is_append_only(number)
                || (has(PastRows::Final) && has(PastRows::Absent) && !has(PastRows::Retractable))
        })
    }

    /// Returns whether all input comes from tables that the old version has not read.
    pub(crate) fn has_only_new_input(&self) -> bool {
        self.inputs.iter().flat_map(|input| &input.branches).all(|branch| branch.past == PastRows::Absent)
    }

    /// Returns the result column of the first aggregate call.
    pub(crate) fn first_call(&self) -> usize {
        let input = &self.inputs[0];
        if matches!(self.operator.spec, OperatorSpec::Over(_)) { input.columns.len() } else { input.keys.len() }
    }

    pub(crate) fn time_difference(&self) -> Option<String> {
        self.inputs.iter().flat_map(|input| &input.branches).find_map(|branch| branch.time_difference.clone())
    }

    /// Returns the input of an operator that only sorts it by event time. Its results are the same rows.
    pub(crate) fn sorted_rows(&self) -> Option<&Branch> {
        sorted_rows(self.operator, &self.inputs[0].branches)
    }

    /// Returns the operator's results.
    pub(crate) fn output(&self) -> Branch {
        if let Some(rows) = self.sorted_rows() {
            return rows.clone();
        }
        // An outer join can replace a constant with NULL.
        let columns =
            self.outputs.iter().map(|value| Value { is_constant: false, is_null_in_past_rows: false, ..value.clone() });
        Branch {
            conditions: self.output_conditions.clone(),
            time_difference: self.time_difference(),
            ..Branch::new(self.node, columns.collect())
        }
    }

    fn uid(&self) -> &'a str {
        self.operator.uid.as_deref().unwrap_or_default()
    }

    fn clause(&mut self, terms: &mut Terms, name: &'static str, parameters: impl std::fmt::Debug, columns: &[Value]) {
        let id = terms.named(format!("{name} {parameters:?}"), columns.iter().map(|value| value.id));
        let sql = columns.iter().map(|value| value.sql.as_str()).collect::<Vec<_>>().join(", ");
        self.clauses.push(Clause { id, name, sql, can_change_from_now: false });
    }

    /// Sets [`Clause::can_change_from_now`] for the latest clause.
    fn allow_change_from_now(&mut self, is_allowed: bool) {
        if let Some(clause) = self.clauses.last_mut() {
            clause.can_change_from_now = is_allowed;
        }
    }

    fn columns(&self, indexes: &[usize]) -> Vec<Value> {
        selected(&self.inputs[0].columns, indexes)
    }

    fn keys(&mut self, terms: &mut Terms, name: &'static str, keys: &[usize]) {
        self.inputs[0].keys = keys.to_vec();
        self.clause(terms, name, (), &self.columns(keys));
    }

    fn order(&mut self, terms: &mut Terms, order: &[SortColumn]) {
        let directions: Vec<_> = order.iter().map(|sort| (sort.descending, sort.nulls_first)).collect();
        let columns: Vec<usize> = order.iter().map(|sort| sort.column).collect();
        self.clause(terms, "ORDER BY", directions, &self.columns(&columns));
    }

    /// Appends an output column that the operator computes. Without `sql`, messages use the column's name.
    fn result(&mut self, id: TermId, sql: Option<&str>) {
        let field = self.operator.schema.field(self.outputs.len());
        self.outputs.push(Value::new(id, field.data_type(), sql.unwrap_or(field.name())));
    }

    fn call(&self, terms: &mut Terms, spec: &AggregateSpec) -> AggregateCall {
        let AggregateSpec { function, argument, distinct, filter } = *spec;
        let [argument, filter] = [argument, filter].map(|index| index.map(|index| &self.inputs[0].columns[index]));
        let distinct = distinct && !matches!(function, AggregateFunction::Min | AggregateFunction::Max);
        let name = match function {
            AggregateFunction::User(id) => self.graph.function(id).map_or("", |function| &function.definition.name),
            function => function.name(),
        };
        let sql = format!(
            "{name}({}{}){}",
            if distinct { "DISTINCT " } else { "" },
            argument.map_or("*", |value| &value.sql),
            filter.map(|value| format!(" FILTER (WHERE {})", value.sql)).unwrap_or_default()
        );
        let counts_rows = |value: &Value| function == AggregateFunction::Count && !distinct && value.is_constant;
        let operands = [argument.filter(|value| !counts_rows(value)), filter].map(|value| value.map(|value| value.id));
        // Earlier releases computed every multiset from an array, so both forms must have the same terms.
        let function = if function == AggregateFunction::Collect { AggregateFunction::ArrayAgg } else { function };
        let id = terms.named(format!("{function:?} {distinct} {operands:?}"), [self.node]);
        AggregateCall { spec: spec.clone(), id, sql }
    }

    fn aggregates(&mut self, terms: &mut Terms, specs: &[AggregateSpec]) {
        use AggregateFunction::{FirstValue, LastValue, Max, Min};
        for spec in specs {
            let call = self.call(terms, spec);
            if let (AggregateFunction::Collect, Some(argument)) = (spec.function, spec.argument) {
                let element = Field::new("element", self.inputs[0].columns[argument].data_type.clone(), true);
                let array = DataType::List(element.into());
                self.outputs.push(Value::new(terms.named(format!("result {array}"), [call.id]), &array, &call.sql));
                self.calls.push(call);
                continue;
            }
            // One accumulator can give different results in different types: a sum wraps around at its type's width.
            let data_type = match spec.function {
                Min | Max | FirstValue | LastValue => &DataType::Null,
                _ => self.operator.schema.field(self.outputs.len()).data_type(),
            };
            self.result(terms.named(format!("result {data_type}"), [call.id]), Some(&call.sql));
            self.calls.push(call);
        }
    }

    fn group(&mut self, terms: &mut Terms, spec: &GroupAggregateSpec) {
        let GroupAggregateSpec { keys, aggregates, retracting, update_before: _, window_end, emits_early, combined: _ } =
            spec;
        let window = self.graph.windows_of(self.operator).map(|windows| windows.window);
        self.clause(terms, "the window", (window_end, window), &[]);
        self.keys(terms, "GROUP BY", keys);
        self.clause(terms, "early firing", emits_early, &[]);
        self.is_retracting = *retracting;
        self.expires_unless(window_end.is_some());
        self.outputs = self.columns(keys);
        self.aggregates(terms, aggregates);
    }

    /// Records that the state is removed by the watermark if it belongs to windows, and otherwise by its TTL.
    fn expires_unless(&mut self, has_windows: bool) {
        self.uses_event_time = has_windows;
        self.inputs[0].ttl_ms = if has_windows { None } else { self.graph.options.state_ttl_ms(self.uid()) };
    }

    fn window(&mut self, terms: &mut Terms, spec: &WindowAggregateSpec) {
        let WindowAggregateSpec {
            window,
            time_column,
            keys,
            aggregates,
            window_columns,
            emit_late_rows: _,
            combined: _,
            // The operator that takes the state inherits them.
            former_windows: _,
        } = spec;
        self.clause(terms, "the window", window, &self.columns(time_column.as_slice()));
        self.keys(terms, "GROUP BY", keys);
        self.uses_event_time = time_column.is_some();
        self.outputs = self.columns(keys);
        self.aggregates(terms, aggregates);
        for column in window_columns {
            self.result(window_column(terms, self.node, *column), None);
        }
    }

    fn rank(&mut self, terms: &mut Terms, spec: &RankSpec) {
        // The range of ranks is compared separately, because a migration can narrow it.
        let RankSpec {
            function,
            keys,
            order,
            newest_first,
            from: _,
            to: _,
            rank_column,
            window_end,
            input,
            update_before: _,
            at_end,
        } = spec;
        self.keys(terms, "PARTITION BY", keys);
        self.order(terms, order);
        self.clause(terms, "the ranking", (function, newest_first, at_end), &[]);
        self.clause(terms, "the window", (), &self.columns(window_end.as_slice()));
        self.clause(terms, "the need for retractions", *input == RowChanges::Inserts, &[]);
        self.expires_unless(window_end.is_some());
        if matches!(input, RowChanges::Retracts | RowChanges::Upserts(_)) {
            self.inputs[0].filtering = StateFiltering::RankedRows;
        }
        self.outputs = self.inputs[0].columns.clone();
        if *rank_column {
            self.result(terms.named("rank", [self.node]), None);
        }
    }

    fn over(&mut self, terms: &mut Terms, spec: &OverSpec) {
        let OverSpec { keys, order, frame, aggregates, mode } = spec;
        self.keys(terms, "PARTITION BY", keys);
        self.order(terms, order);
        self.clause(terms, "the frame", (frame, std::mem::discriminant(mode)), &[]);
        self.inputs[0].ttl_ms = self.graph.options.state_ttl_ms(self.uid());
        self.uses_event_time = *mode == OverMode::EventTime;
        if self.sorted_rows().is_some() {
            self.inputs[0].filtering = StateFiltering::Rows;
            self.inputs[0].ttl_ms = None;
        }
        self.outputs = self.inputs[0].columns.clone();
        self.aggregates(terms, aggregates);
    }

    fn pattern(&mut self, terms: &mut Terms, spec: &PatternSpec) -> Result<()> {
        let PatternSpec { keys, order, time, variables, skip, within_ms, values } = spec;
        self.keys(terms, "PARTITION BY", keys);
        self.order(terms, order);
        self.clause(terms, "PATTERN", (variables.len(), skip, within_ms), &self.columns(time.as_slice()));
        for PatternVariable { name: _, rows_min, rows_max, greedy, column, condition } in variables {
            self.clause(terms, "PATTERN", (rows_min, rows_max, greedy), &[]);
            let condition = condition.as_ref().map(|condition| {
                let operands = condition.values.iter().zip(condition.schema.fields());
                let operands: Vec<Value> =
                    operands.map(|(value, field)| self.measure(terms, value, field.data_type())).collect();
                term_of(terms, &condition.expr, &condition.schema, &operands)
            });
            // The stored rows have the value of a condition on one row, but only if the old version has had one too.
            self.clause(terms, "the form of a condition in DEFINE", column.is_some(), &[]);
            self.clause(terms, "DEFINE", condition.transpose()?, &self.columns(column.as_slice()));
            self.allow_change_from_now(true);
        }
        self.uses_event_time = !order.is_empty();
        self.outputs = self.columns(keys);
        for (value, field) in values.iter().zip(self.operator.schema.fields().iter().skip(keys.len())) {
            self.outputs.push(self.measure(terms, value, field.data_type()));
        }
        Ok(())
    }

    fn temporal_filter(&mut self, terms: &mut Terms, spec: &TemporalFilterSpec) -> Result<()> {
        let TemporalFilterSpec { keys, conditions } = spec;
        let input = self.graph.input_schema(self.operator.id, 0).ok_or_else(|| internal("an operator has no input"))?;
        let schema = TemporalFilterSpec::with_clock(input);
        let clock = schema.field(input.fields().len());
        self.keys(terms, "the list of columns", keys);
        // The state lacks the rows whose conditions are final.
        self.inputs[0].filtering = StateFiltering::Impossible;
        self.outputs = self.inputs[0].columns.clone();
        let mut operands = self.outputs.clone();
        operands.push(Value::new(terms.named("clock", []), clock.data_type(), clock.name()));
        let mut values = Vec::new();
        for condition in conditions {
            let id = term_of(terms, condition, &schema, &operands)?;
            self.result(id, Some(&condition.text));
            values.push(Value::new(id, &DataType::Boolean, &condition.text));
        }
        self.clause(terms, "the condition on the clock", (), &values);
        Ok(())
    }

    fn measure(&self, terms: &mut Terms, value: &PatternValue, data_type: &DataType) -> Value {
        let mut navigation = |function: &str, offset: u64, column: usize| {
            let column = &self.inputs[0].columns[column];
            (terms.named(format!("{function} {offset}"), [column.id]), format!("{function}({})", column.sql))
        };
        let (id, sql) = match &value.of {
            ValueOf::First { offset, column } => navigation("FIRST", *offset, *column),
            ValueOf::Last { offset, column } => navigation("LAST", *offset, *column),
            ValueOf::All(spec) => {
                let call = self.call(terms, spec);
                (terms.named(format!("result {data_type}"), [call.id]), call.sql)
            }
        };
        Value::new(terms.named(format!("variable {:?}", value.variable), [id]), data_type, &sql)
    }

    fn join(&mut self, terms: &mut Terms, spec: &JoinSpec) -> Result<()> {
        let JoinSpec { kind, inputs, nulls_equal, condition, output, bounds, matches_at_window_end: _ } = spec;
        let has_versions = matches!(bounds, Some(TimeBounds::Version { .. }));
        let ttls_ms = self.graph.options.join_ttls_ms(self.uid());
        for (number, input) in self.inputs.iter_mut().enumerate() {
            input.keys.clone_from(&inputs[number].keys);
            input.ttl_ms = ttls_ms[number];
            let is_fixed =
                kind.counts(1 - number) || (has_versions && number == 1) || !inputs[number].volatile.is_empty();
            input.filtering = if is_fixed { StateFiltering::Impossible } else { StateFiltering::Rows };
        }
        // Properties of the inputs are listed in the order of the old join, so that mirror images have equal clauses.
        let sides = [0, 1].map(|number| self.old_input(number));
        let roles = sides.map(|side| (kind.pads(side), kind.counts(side), has_versions && side == 1));
        self.clause(terms, "the join type", (roles, *kind == JoinKind::Anti, spec.versions_end()), &[]);
        let keys = sides.map(|side| selected(&self.inputs[side].columns, &inputs[side].keys)).concat();
        self.clause(terms, "the join key", nulls_equal, &keys);
        let times = bounds
            .iter()
            .flat_map(|bounds| sides.map(|side| self.inputs[side].columns[bounds.columns()[side]].clone()));
        let times: Vec<Value> = times.collect();
        self.clause(terms, "the time condition of the join", bounds.as_ref().map(std::mem::discriminant), &times);
        // An interval join retracts nothing, and derives the expiry of a stored row from its time.
        let is_interval = matches!(bounds, Some(TimeBounds::Interval { .. }));
        let limits = bounds.as_ref().map(|bounds| sides.map(|side| waits_ms(bounds)[side]));
        self.clause(terms, "the time condition of the join", limits, &times);
        self.allow_change_from_now(is_interval);
        let joined: Vec<Value> = self.inputs.iter().flat_map(|input| input.columns.clone()).collect();
        let mut conditions = Vec::new();
        if let Some(condition) = condition {
            let schema = |number| {
                self.graph.input_schema(self.operator.id, number).ok_or_else(|| internal("a join lacks an input"))
            };
            let condition = decode(condition, &JoinSpec::joined(schema(0)?, schema(1)?))?;
            conditions = Condition::all_of(terms, &condition, &joined, &mut VolatileCalls::new())?;
        }
        self.uses_event_time = bounds.is_some() || conditions.iter().any(|condition| reads_watermark(&condition.expr));
        if *kind == JoinKind::Inner {
            self.output_conditions = conditions;
        } else {
            // The stored match counts depend on the condition.
            conditions.sort_by_key(|condition| condition.id);
            let values: Vec<Value> = conditions
                .iter()
                .map(|condition| Value::new(condition.id, &DataType::Boolean, &condition.sql))
                .collect();
            self.clause(terms, "the join condition", (), &values);
            self.allow_change_from_now(is_interval && (kind.pads(0) || kind.pads(1)));
        }
        self.outputs = selected(&joined, output);
        Ok(())
    }
}

/// See [`Definition::sorted_rows`].
pub(crate) fn sorted_rows<'r>(operator: &Operator, input: &'r [Branch]) -> Option<&'r Branch> {
    match (&operator.spec, input) {
        (OperatorSpec::Over(over), [rows]) if over.is_event_time_sort() => Some(rows),
        _ => None,
    }
}

/// Returns the term of a column that the window aggregation `node` adds.
pub(crate) fn window_column(terms: &mut Terms, node: TermId, column: WindowColumn) -> TermId {
    terms.named(format!("window {column:?}"), [node])
}

/// Returns, for each input of a join, how much later than one of its rows a matching row can be.
pub(crate) fn waits_ms(bounds: &TimeBounds) -> [Option<i64>; 2] {
    match *bounds {
        TimeBounds::Interval { lower_ms, upper_ms, .. } => [Some(upper_ms), lower_ms.checked_neg()],
        TimeBounds::Until { waits_ms, .. } => waits_ms,
        TimeBounds::Window { .. } | TimeBounds::Version { .. } => [None; 2],
    }
}

/// Returns an operator's specification as it was before it was split into two phases.
fn in_one_phase(graph: &JobGraph, operator: &Operator) -> Option<OperatorSpec> {
    let mut spec = operator.spec.clone();
    let OperatorSpec::LocalAggregate(local) = &graph.operator(graph.inputs(operator.id).next()?.from)?.spec else {
        return Some(spec);
    };
    let (keys, calls) = match &mut spec {
        OperatorSpec::GroupAggregate(group) => (&mut group.keys, &mut group.aggregates),
        OperatorSpec::WindowAggregate(window) => {
            window.time_column = Some(local.slices?.time_column);
            (&mut window.keys, &mut window.aggregates)
        }
        _ => return None,
    };
    keys.clone_from(&local.keys);
    let first = local.keys.len() + usize::from(local.slices.is_some());
    for call in calls {
        let partial = local.aggregates.get(call.argument?.checked_sub(first)?)?;
        *call = AggregateSpec { function: call.function, ..partial.clone() };
    }
    Some(spec)
}
