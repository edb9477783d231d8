//! `RAND(seed)` and `RAND_INTEGER(seed, bound)`, which produce the same numbers as Java's generator.
//!
//! As in Flink, a constant seed starts one sequence per subtask and attempt. With a non-constant seed, each row gets
//! the first number of its own seed's sequence.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arrow::array::{Float64Array, Int32Array};
use arrow::datatypes::{DataType, FieldRef, Int32Type};
use datafusion::common::{Result, ScalarValue, exec_err};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{self, ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl};
use datafusion::prelude::Expr;

use super::random::random;
use crate::definition::{Arguments, Definition, Function, Nulls, Param, Returns};

pub(super) const FUNCTIONS: &[Definition] = &[
    random("$rand", &[Param::Int], Returns::Always(DataType::Float64), Nulls::Propagate, |a| draw(a, None))
        .never_fails(),
    random("$rand_integer", &[Param::Int, Param::Int], Returns::Always(DataType::Int32), Nulls::Propagate, |a| {
        draw(a, None)
    }),
];

/// The linear congruential generator specified by `java.util.Random`.
struct Generator(u64);

impl Generator {
    const MULTIPLIER: u64 = 0x5_DEEC_E66D;
    const MASK: u64 = (1 << 48) - 1;

    fn new(seed: i32) -> Self {
        Self((i64::from(seed) as u64 ^ Self::MULTIPLIER) & Self::MASK)
    }

    fn bits(&mut self, count: u32) -> u64 {
        self.0 = self.0.wrapping_mul(Self::MULTIPLIER).wrapping_add(11) & Self::MASK;
        self.0 >> (48 - count)
    }

    fn fraction(&mut self) -> f64 {
        ((self.bits(26) << 27) + self.bits(27)) as f64 / (1_u64 << 53) as f64
    }

    fn below(&mut self, bound: i32) -> Result<i32> {
        let Ok(bound @ 1..) = u64::try_from(bound) else {
            return exec_err!("RAND_INTEGER takes a bound above 0, not {bound}");
        };
        if bound.is_power_of_two() {
            return Ok(((bound * self.bits(31)) >> 31) as i32);
        }
        loop {
            // Reject values in the last, incomplete block of `bound` numbers, which would bias the result toward small
            // numbers.
            let drawn = self.bits(31);
            if drawn - drawn % bound + bound <= 1 << 31 {
                return Ok((drawn % bound) as i32);
            }
        }
    }
}

/// Draws one number per row: the next one from `sequence` if given, otherwise the first one for the row's seed.
fn draw(arguments: &Arguments<'_>, mut sequence: Option<&mut Generator>) -> Result<ColumnarValue> {
    let seeds = arguments.numbers::<Int32Type>(0)?;
    let own = (0..arguments.rows).map(|row| seeds.get(row).map(Generator::new));
    if arguments.values.len() == 1 {
        let fractions = own.map(|mut own| Some(sequence.as_deref_mut().or(own.as_mut())?.fraction()));
        return Ok(ColumnarValue::Array(Arc::new(fractions.collect::<Float64Array>())));
    }
    let bounds = arguments.numbers::<Int32Type>(1)?;
    let numbers = own.enumerate().map(|(row, mut own)| {
        let drawn = sequence.as_deref_mut().or(own.as_mut()).zip(bounds.get(row));
        drawn.map(|(generator, bound)| generator.below(bound)).transpose()
    });
    Ok(ColumnarValue::Array(Arc::new(numbers.collect::<Result<Int32Array>>()?)))
}

/// Rewrites a seeded call to use its own generator. Returns `None` for other functions or if the seed is not a
/// constant.
pub(crate) fn with_sequence(call: &ScalarFunction) -> Option<Expr> {
    let definition = FUNCTIONS.iter().find(|definition| definition.name == call.func.name())?;
    let Expr::Literal(ScalarValue::Int32(Some(seed)), _) = call.args.first()? else { return None };
    let sequence = Sequence { function: Function::new(definition), state: AtomicU64::new(Generator::new(*seed).0) };
    Some(ScalarUDF::new_from_impl(sequence).call(call.args.clone()))
}

/// A seeded function that keeps its generator state across batches. Each instance is called by one subtask and is equal
/// only to itself.
#[derive(Debug)]
struct Sequence {
    function: Function,
    state: AtomicU64,
}

impl PartialEq for Sequence {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Sequence {}

impl Hash for Sequence {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.function.hash(state);
    }
}

impl ScalarUDFImpl for Sequence {
    fn name(&self) -> &str {
        self.function.name()
    }

    fn signature(&self) -> &logical_expr::Signature {
        self.function.signature()
    }

    fn return_type(&self, arg_types: &[DataType]) -> Result<DataType> {
        self.function.return_type(arg_types)
    }

    fn coerce_types(&self, arg_types: &[DataType]) -> Result<Vec<DataType>> {
        self.function.coerce_types(arg_types)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        self.function.return_field_from_args(args)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arguments = Arguments { values: &args.args, rows: args.number_rows, result: args.return_field.data_type() };
        let mut generator = Generator(self.state.load(Ordering::Relaxed));
        let drawn = draw(&arguments, Some(&mut generator))?;
        self.state.store(generator.0, Ordering::Relaxed);
        Ok(drawn)
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, AsArray, RecordBatch};
    use datafusion::prelude::lit;

    use super::*;
    use crate::{decode_expr, encode_expr, registry};

    /// The expected numbers come from Flink.
    #[test]
    fn a_sequence_goes_on_from_batch_to_batch_and_each_subtask_has_its_own() {
        let rows = RecordBatch::try_from_iter([("a", Arc::new(Int32Array::from(vec![0, 0])) as ArrayRef)]).unwrap();
        let call = registry().function("$rand_integer").unwrap().call(vec![lit(1), lit(100)]);
        let stored = encode_expr(&call, String::new()).unwrap();
        let [one, other] = [(); 2].map(|()| decode_expr(&stored, &rows.schema()).unwrap());
        for (expr, expected) in [(&one, [85, 88]), (&other, [85, 88]), (&one, [47, 13])] {
            let drawn = expr.evaluate(&rows).unwrap().into_array(2).unwrap();
            assert_eq!(drawn.as_primitive::<Int32Type>().values(), &expected);
        }
    }
}
