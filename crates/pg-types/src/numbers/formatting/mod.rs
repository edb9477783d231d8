//! Formats numbers for people, and reads them back: `to_char`, `to_number` and `pg_size_pretty`.
//!
//! The patterns that depend on a locale use the symbols of the locale `C`.

mod reader;
mod roman;
mod template;
mod writer;

use self::template::Template;
use super::Numeric;
use crate::params::{FLOAT4, FLOAT8, INT4, INT8, NUMERIC, TEXT};
use crate::{Datum, Registry, Result};

pub(super) fn register(registry: &mut Registry) {
    for number in [INT4, INT8, FLOAT4, FLOAT8, NUMERIC] {
        registry.scalar("to_char", &[number, TEXT], TEXT, |call| {
            Ok(writer::write(call, &Template::parse(call.text(1)?)?)?.into())
        });
    }
    registry.scalar("to_number", &[TEXT, TEXT], NUMERIC, |call| match call.text(1)? {
        "" => Ok(Datum::Null),
        template => Ok(reader::read(call.text(0)?, &Template::parse(template)?)?.into()),
    });
    registry.scalar("pg_size_pretty", &[INT8], TEXT, |call| pretty_size(&call.int(0)?.into()));
    registry.scalar("pg_size_pretty", &[NUMERIC], TEXT, |call| pretty_size(call.numeric(0)?));
}

/// Writes a size in the smallest unit in which it is less than 10240.
fn pretty_size(bytes: &Numeric) -> Result<Datum> {
    const UNITS: [&str; 5] = ["kB", "MB", "GB", "TB", "PB"];
    let limit = Numeric::from(10 * 1024);
    let mut size = bytes.clone();
    let mut unit = "bytes";
    for (larger_unit, power) in UNITS.into_iter().zip(1..) {
        if size.abs() < limit {
            break;
        }
        let halves = bytes.checked_integer_div(&(1024_i64.pow(power) / 2).into())?;
        size = halves.checked_mul(&Numeric::from_scaled(5, 1))?.round(0)?;
        unit = larger_unit;
    }
    Ok(format!("{size} {unit}").into())
}
