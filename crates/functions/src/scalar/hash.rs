//! Hash functions: hexadecimal digests of strings and bytes, and Java's integer hash code.

use std::sync::Arc;

use arrow::array::{AsArray, Int32Array};
use arrow::compute::kernels::cast::cast;
use arrow::datatypes::{DataType, Decimal128Type, Float32Type, Float64Type, Int32Type, Int64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;
use md5::Md5;
use sha1::Sha1;
use sha2::digest::Digest;
use sha2::{Sha224, Sha256, Sha384, Sha512};

use super::temporal::{column, function};
use super::write::{TextWriter, texts};
use crate::definition::{Arguments, Definition, Nulls, Param, Returns};
use crate::time::per_second;
use crate::types;

const STRING: Returns = Returns::Always(DataType::Utf8);
const OCTETS: &[Param] = &[Param::Octets];

pub(super) const FUNCTIONS: &[Definition] = &[
    function("md5", OCTETS, 1, STRING, Nulls::Propagate, hash::<Md5>).never_fails(),
    function("sha1", OCTETS, 1, STRING, Nulls::Propagate, hash::<Sha1>).never_fails(),
    function("sha224", OCTETS, 1, STRING, Nulls::Propagate, hash::<Sha224>).never_fails(),
    function("sha256", OCTETS, 1, STRING, Nulls::Propagate, hash::<Sha256>).never_fails(),
    function("sha384", OCTETS, 1, STRING, Nulls::Propagate, hash::<Sha384>).never_fails(),
    function("sha512", OCTETS, 1, STRING, Nulls::Propagate, hash::<Sha512>).never_fails(),
    function(
        "hash_code",
        &[Param::Any],
        1,
        Returns::Computed(|types| has_code(types.first()?).then_some(DataType::Int32)),
        Nulls::Propagate,
        hash_code,
    )
    .never_fails(),
    function("sha2", &[Param::Octets, Param::Int], 2, STRING, Nulls::Propagate, sha2_of),
];

/// Appends bytes as lowercase or uppercase hexadecimal digits.
pub(super) fn write_hex(bytes: &[u8], capital: bool, out: &mut String) {
    let digits: &[u8; 16] = if capital { b"0123456789ABCDEF" } else { b"0123456789abcdef" };
    let mut buffer = [[0; 2]; 64];
    for bytes in bytes.chunks(buffer.len()) {
        for (pair, byte) in buffer.iter_mut().zip(bytes) {
            *pair = [digits[usize::from(byte >> 4)], digits[usize::from(byte & 15)]];
        }
        out.push_str(str::from_utf8(buffer[..bytes.len()].as_flattened()).unwrap_or_default());
    }
}

fn write<D: Digest>(bytes: &[u8], out: &mut String) {
    write_hex(D::digest(bytes).as_slice(), false, out);
}

fn hash<D: Digest>(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let bytes = arguments.octets(0)?;
    texts(arguments, |row, out| {
        write::<D>(bytes.get(row)?, out);
        Some(())
    })
}

/// Evaluates `SHA2(string, bits)`.
fn sha2_of(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let bytes = arguments.octets(0)?;
    let bits = arguments.numbers::<Int32Type>(1)?;
    let rows = arguments.rows_to_compute();
    let mut writer = TextWriter::with_capacity(rows, rows * 64);
    for row in 0..rows {
        let (Some(bytes), Some(bits)) = (bytes.get(row), bits.get(row)) else {
            writer.push(None);
            continue;
        };
        let write = match bits {
            224 => write::<Sha224>,
            256 => write::<Sha256>,
            384 => write::<Sha384>,
            512 => write::<Sha512>,
            other => return exec_err!("SHA2 takes 224, 256, 384 or 512 bits, not {other}"),
        };
        writer.write(|out| {
            write(bytes, out);
            Some(())
        });
    }
    arguments.finish(writer.finish()?)
}

fn has_code(data_type: &DataType) -> bool {
    types::is_numeric(data_type)
        || matches!(data_type, DataType::Utf8 | DataType::Boolean | DataType::Date32 | DataType::Timestamp(_, None))
        || matches!(data_type, DataType::Time32(_) | DataType::Time64(_))
}

/// Computes Java's `hashCode` of each value. For a string, the result is the absolute value of that code.
fn hash_code(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let value = column(arguments, 0)?;
    let of_long = |number: i64| (number ^ (number >> 32)) as i32;
    let longs = || -> Result<Vec<Option<i64>>> {
        let narrow = matches!(value.data_type(), DataType::Date32 | DataType::Time32(_));
        let numbers = if narrow { cast(&value, &DataType::Int32)? } else { Arc::clone(&value) };
        let numbers = cast(&numbers, &DataType::Int64)?;
        Ok(numbers.as_primitive::<Int64Type>().iter().collect())
    };
    let codes: Int32Array = match value.data_type() {
        DataType::Utf8 => {
            let code = |text: &str| {
                let units =
                    text.encode_utf16().fold(0_i32, |code, unit| code.wrapping_mul(31).wrapping_add(unit.into()));
                units.wrapping_abs()
            };
            value.as_string::<i32>().iter().map(|text| text.map(code)).collect()
        }
        DataType::Boolean => {
            value.as_boolean().iter().map(|flag| flag.map(|flag| if flag { 1231 } else { 1237 })).collect()
        }
        DataType::Float32 => {
            let bits = |number: f32| if number.is_nan() { 0x7fc0_0000 } else { number.to_bits() as i32 };
            value.as_primitive::<Float32Type>().iter().map(|number| number.map(bits)).collect()
        }
        DataType::Float64 => {
            let bits = |number: f64| if number.is_nan() { 0x7ff8_0000_0000_0000 } else { number.to_bits() as i64 };
            value
                .as_primitive::<Float64Type>()
                .iter()
                .map(|number| number.map(|number| of_long(bits(number))))
                .collect()
        }
        DataType::Decimal128(_, scale) => {
            let digits = value.as_primitive::<Decimal128Type>();
            let scale = i32::from(*scale);
            digits.iter().map(|digits| digits.map(|digits| of_decimal(digits, scale))).collect()
        }
        // A timestamp's hash combines its milliseconds and the remaining nanoseconds.
        DataType::Timestamp(unit, _) => {
            let per_ms = per_second(*unit) / 1000;
            let nanos = 1_000_000 / per_ms;
            let code = |count: i64| {
                let ms = count.div_euclid(per_ms);
                let rest = count.rem_euclid(per_ms) * nanos;
                of_long(ms).wrapping_mul(31).wrapping_add(rest as i32)
            };
            longs()?.into_iter().map(|count| count.map(code)).collect()
        }
        DataType::Time64(unit) => {
            let per_ms = per_second(*unit) / 1000;
            longs()?.into_iter().map(|count| count.map(|count| (count / per_ms) as i32)).collect()
        }
        DataType::Int64 => longs()?.into_iter().map(|count| count.map(of_long)).collect(),
        _ => longs()?.into_iter().map(|count| count.map(|count| count as i32)).collect(),
    };
    arguments.finish(Arc::new(codes))
}

/// Hashes a decimal like Java's BigDecimal, by splitting the unscaled value into 32-bit words.
fn of_decimal(digits: i128, scale: i32) -> i32 {
    let words = (0..4).rev().map(|word| (digits.unsigned_abs() >> (32 * word)) as u32 as i32);
    let code = words.fold(0_i32, |code, word| code.wrapping_mul(31).wrapping_add(word));
    code.wrapping_mul(digits.signum() as i32).wrapping_mul(31).wrapping_add(scale)
}
