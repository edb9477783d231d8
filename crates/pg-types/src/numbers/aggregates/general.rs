//! The functions that count values, and the aggregates whose state is one of their values.

use std::cmp::Ordering;

use crate::numbers::check_comparable;
use crate::numbers::integers::Width;
use crate::params::{BOOL, FLOAT8, INT4, INT8, UUID};
use crate::{Accumulator, Call, Datum, Param, Registry, Result, Scalar, Type};

/// Combines the result so far with the argument of a call.
type Step = fn(&mut Datum, &Call<'_>) -> Result<()>;

const LOGICAL: [(&str, Step); 3] = [("bool_and", keep_least), ("every", keep_least), ("bool_or", keep_greatest)];

const BITWISE: [(&str, Step); 3] = [
    ("bit_and", |state, call| combine_bits(state, call, |left, right| left & right)),
    ("bit_or", |state, call| combine_bits(state, call, |left, right| left | right)),
    ("bit_xor", |state, call| combine_bits(state, call, |left, right| left ^ right)),
];

pub(super) fn register(registry: &mut Registry) {
    use Scalar::*;
    registry.aggregate("count", &[], INT8, || Box::new(Count(0)));
    registry.aggregate("count", &[Param::Any], INT8, || Box::new(Count(0)));
    registry.aggregate("regr_count", &[FLOAT8; 2], INT8, || Box::new(Count(0)));
    for (name, counts_nulls) in [("num_nulls", true), ("num_nonnulls", false)] {
        let function = registry.scalar(name, &[Param::Any], INT4, move |call| {
            Ok(Datum::Int(call.arguments.iter().filter(|value| value.is_null() == counts_nulls).count() as i64))
        });
        function.variadic().accepts_nulls();
    }

    let ordered = [
        Int2,
        Int4,
        Int8,
        Float4,
        Float8,
        Numeric,
        Text,
        Bpchar,
        Bytea,
        Date,
        Time,
        TimeTz,
        Timestamp,
        TimestampTz,
        Interval,
        Oid,
    ];
    for (name, step) in [("min", keep_least as Step), ("max", keep_greatest)] {
        for operand in ordered.map(Param::Scalar).into_iter().chain([Param::AnyArray, Param::Record]) {
            registry.aggregate(name, &[operand], operand, fold(step));
        }
        for operand in [BOOL, UUID] {
            registry.aggregate(name, &[operand], operand, fold(step)).extension();
        }
    }
    registry.aggregate("any_value", &[Param::AnyElement], Param::AnyElement, fold(|_, _| Ok(())));
    for (name, step) in LOGICAL {
        registry.aggregate(name, &[BOOL], BOOL, fold(step));
    }
    for (name, step) in BITWISE {
        for integer in Width::ALL.map(Width::parameter) {
            registry.aggregate(name, &[integer], integer, fold(step));
        }
    }
}

struct Count(i64);

impl Accumulator for Count {
    fn update(&mut self, _: &Call<'_>) -> Result<()> {
        self.0 += 1;
        Ok(())
    }

    fn retract(&mut self, _: &Call<'_>) -> Result<bool> {
        self.0 -= 1;
        Ok(true)
    }

    fn finish(&mut self, _: &Call<'_>) -> Result<Datum> {
        Ok(self.0.into())
    }
}

/// An aggregate that starts with its first value.
struct Fold {
    state: Datum,
    step: Step,
}

/// Returns the constructor of an aggregate that starts with its first value, and applies `step` to each further one.
pub(super) fn fold(step: Step) -> impl Fn() -> Box<dyn Accumulator> {
    move || Box::new(Fold { state: Datum::Null, step })
}

impl Accumulator for Fold {
    fn update(&mut self, call: &Call<'_>) -> Result<()> {
        if !self.state.is_null() {
            return (self.step)(&mut self.state, call);
        }
        self.state = call.get(0).clone();
        Ok(())
    }

    fn finish(&mut self, _: &Call<'_>) -> Result<Datum> {
        Ok(self.state.clone())
    }

    fn size_bytes(&self) -> usize {
        size_of::<Step>() + self.state.size_bytes()
    }
}

fn keep_least(state: &mut Datum, call: &Call<'_>) -> Result<()> {
    keep_extreme(state, call, Ordering::Less)
}

fn keep_greatest(state: &mut Datum, call: &Call<'_>) -> Result<()> {
    keep_extreme(state, call, Ordering::Greater)
}

fn keep_extreme(state: &mut Datum, call: &Call<'_>, wanted: Ordering) -> Result<()> {
    if !matches!(call.type_of(0), Type::Scalar(_)) {
        check_comparable(call.type_of(0))?;
    }
    let value = call.get(0);
    // Equal values can look different. PostgreSQL keeps the last one, except among values of type `character`.
    let order = value.cmp(state);
    if order == wanted || order.is_eq() && !matches!(value, Datum::Padded(_)) {
        *state = value.clone();
    }
    Ok(())
}

fn combine_bits(state: &mut Datum, call: &Call<'_>, operation: fn(i64, i64) -> i64) -> Result<()> {
    if let Datum::Int(bits) = state {
        *bits = operation(*bits, call.int(0)?);
    }
    Ok(())
}
