//! Splits an aggregation into a local phase, which combines rows before the exchange, and a global phase, which merges
//! the partial results. The state is the same with one phase or two, so a snapshot is compatible with both plans.
//!
//! A call can be split if its partial results can be merged in any order. Floating-point sums depend on the order, so
//! they are not split and add each row individually.

use arrow_schema::{DataType, Field, Schema, TimeUnit};

use super::{
    AggregateFunction, AggregateSpec, GroupAggregateSpec, LocalAggregateSpec, OperatorSpec, Slices, WindowAggregateSpec,
};

/// The maximum decimal precision for which a partial sum, of up to ten billion values, fits in 38 digits.
pub const SUMMED_DIGITS_MAX: u8 = 28;

/// The two phases of a split aggregation.
#[derive(Clone, Debug, PartialEq)]
pub struct Phases {
    /// The first phase.
    pub local: LocalAggregateSpec,
    /// The schema of the partial results that pass between the phases.
    pub schema: Schema,
    /// The second phase.
    pub global: OperatorSpec,
}

impl OperatorSpec {
    /// Splits an aggregation over `input` into two phases. Returns `None` if the operator is not an aggregation or
    /// needs the individual rows.
    pub fn in_phases(&self, input: &Schema) -> Option<Phases> {
        match self {
            Self::GroupAggregate(group) => group.in_phases(input),
            Self::WindowAggregate(window) => window.in_phases(input),
            _ => None,
        }
    }
}

impl GroupAggregateSpec {
    fn in_phases(&self, input: &Schema) -> Option<Phases> {
        if self.retracting || self.window_end.is_some() {
            return None;
        }
        let mut columns = Columns::of_keys(&self.keys, input)?;
        let aggregates = columns.split(&self.aggregates, input)?;
        let keys = (0..self.keys.len()).collect();
        let global = OperatorSpec::GroupAggregate(Self { keys, aggregates, combined: true, ..self.clone() });
        let local = LocalAggregateSpec { keys: self.keys.clone(), slices: None, aggregates: columns.calls };
        Some(Phases { local, schema: Schema::new(columns.fields), global })
    }
}

impl WindowAggregateSpec {
    fn in_phases(&self, input: &Schema) -> Option<Phases> {
        // Late rows must be emitted unchanged, so they cannot be combined.
        if self.emit_late_rows {
            return None;
        }
        let time_column = self.time_column?;
        let (size_ms, offset_ms) = self.window.slices_ms()?;
        let mut columns = Columns::of_keys(&self.keys, input)?;
        let time = input.fields().get(time_column)?;
        let DataType::Timestamp(_, zone) = time.data_type() else { return None };
        let instant = DataType::Timestamp(TimeUnit::Millisecond, zone.clone());
        columns.fields.push(Field::new(time.name(), instant, false));
        // Add a row count, so that the global phase can count the original late rows.
        let rows = AggregateSpec { function: AggregateFunction::Count, argument: None, distinct: false, filter: None };
        columns.split(&[rows], input)?;
        let aggregates = columns.split(&self.aggregates, input)?;
        let global = OperatorSpec::WindowAggregate(Self {
            keys: (0..self.keys.len()).collect(),
            time_column: Some(self.keys.len()),
            aggregates,
            combined: true,
            ..self.clone()
        });
        let slices = Some(Slices { time_column, size_ms, offset_ms });
        let local = LocalAggregateSpec { keys: self.keys.clone(), slices, aggregates: columns.calls };
        Some(Phases { local, schema: Schema::new(columns.fields), global })
    }
}

/// The columns of the partial results that pass between the phases.
struct Columns {
    fields: Vec<Field>,
    /// The local calls that produce the columns after the keys.
    calls: Vec<AggregateSpec>,
}

impl Columns {
    fn of_keys(keys: &[usize], input: &Schema) -> Option<Self> {
        let fields = keys.iter().map(|&key| input.fields().get(key).map(|field| field.as_ref().clone()));
        Some(Self { fields: fields.collect::<Option<_>>()?, calls: Vec::new() })
    }

    /// Adds the partial results that `calls` need, and returns the corresponding calls of the global phase.
    fn split(&mut self, calls: &[AggregateSpec], input: &Schema) -> Option<Vec<AggregateSpec>> {
        let mut second = Vec::with_capacity(calls.len());
        let first = self.fields.len() - self.calls.len();
        for call in calls {
            let parts = call.parts(input)?;
            let known = match parts.as_slice() {
                [(part, _)] => self.calls.iter().position(|known| known == part),
                _ => None,
            };
            let argument = Some(first + known.unwrap_or(self.calls.len()));
            second.push(AggregateSpec { function: call.function, argument, distinct: false, filter: None });
            for (call, field) in parts.into_iter().filter(|_| known.is_none()) {
                self.calls.push(call);
                self.fields.push(field);
            }
        }
        Some(second)
    }
}

impl AggregateSpec {
    /// Returns the local calls that this call needs, each with its output column, or `None` if the call cannot be
    /// split.
    fn parts(&self, input: &Schema) -> Option<Vec<(Self, Field)>> {
        use AggregateFunction::{Avg, Count, Max, Min, Sum};
        let argument = match self.argument {
            Some(argument) => Some(input.fields().get(argument)?),
            None => None,
        };
        // A null partial result means that no row contributed.
        let nullable = self.filter.is_some() || argument.is_some_and(|argument| argument.is_nullable());
        let part = |function, data_type| {
            // Keep the argument's name, because a call's state is named after its argument.
            let name = argument.map_or("count$0", |argument| argument.name().as_str());
            (Self { function, distinct: false, ..self.clone() }, Field::new(name, data_type, nullable))
        };
        match (self.function, argument.map(|argument| argument.data_type())) {
            // Duplicates do not affect `MIN` or `MAX`, so `DISTINCT` can be ignored.
            (Min | Max, Some(data_type)) => Some(vec![part(self.function, data_type.clone())]),
            _ if self.distinct => None,
            (Count, _) => Some(vec![part(Count, DataType::Int64)]),
            (Sum, Some(data_type)) => Some(vec![part(Sum, sum_type(data_type)?)]),
            (Avg, Some(data_type)) => Some(vec![part(Sum, sum_type(data_type)?), part(Count, DataType::Int64)]),
            _ => None,
        }
    }
}

/// Returns the type of a partial sum, or `None` if the sum cannot be computed independently of the row order. The type
/// wraps at the width of the aggregate's state, not at that of its result.
fn sum_type(data_type: &DataType) -> Option<DataType> {
    match *data_type {
        DataType::Int8 | DataType::Int16 | DataType::Int32 | DataType::Int64 => Some(DataType::Int64),
        DataType::Decimal128(digits, scale) if digits <= SUMMED_DIGITS_MAX => Some(DataType::Decimal128(38, scale)),
        _ => None,
    }
}
