//! Appends typed values from binary formats to a column, without parsing them from text.

use arrow_schema::DataType;
use weir_functions::time::per_second;

use super::columns::{Column, Count, Values};
use super::scalars::fits_float;
use super::times::SECONDS_A_DAY;

impl Column {
    /// Appends an integer, or a date or time in the column's unit. Returns `false` if it is out of range or the column
    /// has another type.
    pub(super) fn push_integer(&mut self, value: i64) -> bool {
        let Values::Integers(values, count) = &mut self.values else { return false };
        let fits = match count {
            Count::Ones(greatest) => (-*greatest - 1..=*greatest).contains(&value),
            Count::Days => i32::try_from(value).is_ok(),
            Count::TimeOfDay(unit) => (0..SECONDS_A_DAY * per_second(*unit)).contains(&value),
            Count::Instants(_) => true,
        };
        if fits {
            values.push(value);
        }
        self.valid_if(fits)
    }

    /// Appends a floating-point number. Returns `false` if it overflows a FLOAT or the column has another type.
    pub(super) fn push_float(&mut self, value: f64) -> bool {
        if matches!(self.data_type(), DataType::Float32) && !fits_float(value) {
            return false;
        }
        let Values::Floats(values) = &mut self.values else { return false };
        values.push(value);
        self.valid_if(true)
    }

    /// Appends an unscaled DECIMAL at the column's scale. Returns `false` if it exceeds the precision or the column has
    /// another type.
    pub(super) fn push_digits(&mut self, digits: i128) -> bool {
        let DataType::Decimal128(precision, _) = *self.data_type() else { return false };
        let Values::Decimals(values) = &mut self.values else { return false };
        let fits = digits.unsigned_abs() < 10_u128.pow(precision.into());
        if fits {
            values.push(digits);
        }
        self.valid_if(fits)
    }

    /// Appends raw bytes. Returns `false` if the column has another type.
    pub(super) fn push_bytes(&mut self, value: &[u8]) -> bool {
        let Values::Bytes(bytes, ends) = &mut self.values else { return false };
        bytes.extend_from_slice(value);
        ends.push(i32::try_from(bytes.len()).unwrap_or(i32::MAX));
        self.valid_if(true)
    }
}
