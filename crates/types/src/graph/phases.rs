//! An aggregate in two phases: a local one combines rows where they are, and the aggregate itself goes on with what has become
//! of them. Its state is the same in either way, so a snapshot fits both.
//!
//! A call can be split if its result over some rows and that over others give the result over all, whichever come first. Sums
//! of floating-point numbers do not: they depend on the order, so every row is added for itself.

use arrow_schema::{DataType, Field, Schema, TimeUnit};

use super::{
    AggregateFunction, AggregateSpec, GroupAggregateSpec, LocalAggregateSpec, OperatorSpec, Slices, WindowAggregateSpec,
};

/// Digits of a decimal of which a batch can be summed within 38.
const SUMMED_DIGITS: u8 = 28;

/// What an aggregate becomes.
#[derive(Clone, Debug, PartialEq)]
pub struct Phases {
    /// The first phase.
    pub local: LocalAggregateSpec,
    /// The columns between the two.
    pub schema: Schema,
    /// The second phase.
    pub global: OperatorSpec,
}

impl OperatorSpec {
    /// An aggregate in two phases, over rows of this schema; none: it is no aggregate, or needs every single row.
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
        // Late rows leave as they came.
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
        // Late rows are counted one by one.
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

/// The columns between two phases.
struct Columns {
    fields: Vec<Field>,
    /// Those behind the keys are results of these.
    calls: Vec<AggregateSpec>,
}

impl Columns {
    fn of_keys(keys: &[usize], input: &Schema) -> Option<Self> {
        let fields = keys.iter().map(|&key| input.fields().get(key).map(|field| field.as_ref().clone()));
        Some(Self { fields: fields.collect::<Option<_>>()?, calls: Vec::new() })
    }

    /// Adds what calls need, and answers what becomes of them behind it.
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
    /// What has to be known of some rows for the result over all of them, each with its column; none: the rows themselves.
    fn parts(&self, input: &Schema) -> Option<Vec<(Self, Field)>> {
        use AggregateFunction::{Avg, Count, Max, Min, Sum};
        let argument = match self.argument {
            Some(argument) => Some(input.fields().get(argument)?),
            None => None,
        };
        // A null stands for no rows at all.
        let nullable = self.filter.is_some() || argument.is_some_and(|argument| argument.is_nullable());
        let part = |function, data_type| {
            // The state of a call is named for its argument.
            let name = argument.map_or("count$0", |argument| argument.name().as_str());
            (Self { function, distinct: false, ..self.clone() }, Field::new(name, data_type, nullable))
        };
        match (self.function, argument.map(|argument| argument.data_type())) {
            // A value that comes twice changes neither.
            (Min | Max, Some(data_type)) => Some(vec![part(self.function, data_type.clone())]),
            _ if self.distinct => None,
            (Count, _) => Some(vec![part(Count, DataType::Int64)]),
            (Sum, Some(data_type)) => Some(vec![part(Sum, sum_type(data_type)?)]),
            (Avg, Some(data_type)) => Some(vec![part(Sum, sum_type(data_type)?), part(Count, DataType::Int64)]),
            _ => None,
        }
    }
}

/// The type of a sum that does not depend on the order of what is summed. It wraps where the aggregate's own state does, not where
/// its result does.
fn sum_type(data_type: &DataType) -> Option<DataType> {
    match *data_type {
        DataType::Int8 | DataType::Int16 | DataType::Int32 | DataType::Int64 => Some(DataType::Int64),
        DataType::Decimal128(digits, scale) if digits <= SUMMED_DIGITS => Some(DataType::Decimal128(38, scale)),
        _ => None,
    }
}
