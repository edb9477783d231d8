//! Functions that generate a new random value for every row.

use std::sync::Arc;

use arrow::array::{Float64Array, Int32Array};
use arrow::datatypes::{DataType, Int32Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::write::TextWriter;
use crate::definition::{Arguments, Definition, Eval, Fails, Nulls, Param, Returns, Signature};

pub(super) const fn random(
    name: &'static str,
    params: &'static [Param],
    returns: Returns,
    nulls: Nulls,
    eval: Eval,
) -> Definition {
    let signature = Signature { params, required: params.len(), variadic: false, returns };
    Definition { name, aliases: &[], signature, nulls, volatile: true, fails: Fails::Maybe, eval }
}

pub(crate) const FUNCTIONS: &[Definition] = &[
    random("rand", &[], Returns::Always(DataType::Float64), Nulls::Never, |arguments| {
        let values = (0..arguments.rows).map(|_| rand::random::<f64>());
        Ok(ColumnarValue::Array(Arc::new(Float64Array::from_iter_values(values))))
    })
    .never_fails(),
    random("rand_integer", &[Param::Int], Returns::Always(DataType::Int32), Nulls::Propagate, rand_integer),
    random("uuid", &[], Returns::Always(DataType::Utf8), Nulls::Never, |arguments| {
        let mut writer = TextWriter::with_capacity(arguments.rows, arguments.rows * 36);
        let mut text = uuid::Uuid::encode_buffer();
        for _ in 0..arguments.rows {
            // `Uuid::new_v4` would make a system call for each value.
            let id = uuid::Builder::from_random_bytes(rand::random()).into_uuid();
            writer.push(Some(id.hyphenated().encode_lower(&mut text)));
        }
        Ok(ColumnarValue::Array(writer.finish()?))
    })
    .never_fails(),
];

/// Returns a random integer in `0..bound` for each row.
fn rand_integer(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let bounds = arguments.numbers::<Int32Type>(0)?;
    let mut values = Vec::with_capacity(arguments.rows);
    for row in 0..arguments.rows {
        values.push(match bounds.get(row) {
            Some(bound @ ..=0) => return exec_err!("RAND_INTEGER takes a bound above 0, not {bound}"),
            Some(bound) => Some(rand::random_range(0..bound)),
            None => None,
        });
    }
    Ok(ColumnarValue::Array(Arc::new(Int32Array::from(values))))
}
